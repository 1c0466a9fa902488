# shellcheck shell=bash
# The machines for the incidents systemd_* of the script run. Each one runs systemd with the unit
# and the settings of the package.
# shellcheck disable=SC2154 # the script run sets self and name

repository=${self%/*}/../..
settings=/etc/concord/concord.yaml
drop_ins=/etc/systemd/system/concord.service.d

# inside MACHINE COMMAND runs a shell command as root of a machine.
inside() {
	nsenter -t "$(cat "n$1.pid")" --all env -i -C /root HOME=/root PATH=/usr/sbin:/usr/bin:/sbin:/bin \
		timeout 120 bash -ec "umask 022; $2"
}

# boot_machine MACHINE replaces a network namespace with a machine. It runs in a subshell, because
# .ci/machines has its own function on and its own variable pids.
# shellcheck disable=SC2034,SC2317 # .ci/machines uses the variables and die
boot_machine() (
	local library=$repository/.ci/machines
	local self=$PWD/boot base=/ machines=/run/machines dist=/run/dist CGROUPS=$CGROUPS/$name-$SRANDOM
	die() { echo "$*" && exit 1; }
	umask 022
	mkdir -p "$CGROUPS"
	printf '#!/bin/bash -e\n. %q\n' "$library" >boot && chmod +x boot
	unset pids
	# shellcheck source=/dev/null
	. "$library"
	ip link del "n$1" && ip netns del "n$1"
	machine "n$1" "$1"
	echo "${pids[n$1]}" >"n$1.pid"
	ip netns attach "n$1" "${pids[n$1]}"
	ip -n "n$1" link set eth0 multicast off
)

install_package() {
	inside "$1" 'mount -t tmpfs -o mode=700 none /root
		rm -f /etc/resolv.conf; echo nameserver 10.0.0.100 >/etc/resolv.conf
		systemctl set-environment CONCORD_NO_MULTICAST=true AWS_EC2_METADATA_DISABLED=true
		sh /dist/preinstall.sh
		install /dist/concord /usr/bin
		install -Dm 644 -t /usr/lib/systemd/system /dist/concord.service
		install -Dm 644 -t /etc/concord /dist/concord.yaml
		install -d -o concord -g concord -m 700 /etc/concord/keys
		sh /dist/postinstall.sh configure'
}

# install_services forms the cluster. A function configure_INCIDENT runs for each machine before its
# first start.
install_services() {
	local i deploy=$repository/deploy
	install -D "$CONCORD" /run/dist/concord
	cp "$deploy"/packages/* "$deploy/systemd/concord.service" /run/dist
	ip link property add dev switch altname lan
	ip link set switch address 02:00:00:00:00:01 multicast off # otherwise, new ports change the address
	for i in 1 2 3; do
		boot_machine $i
		install_package $i
		if declare -F "configure_$name"; then "configure_$name" $i; fi
	done
	inside 1 'concord init --start --cluster test'
	for i in 2 3; do inside 1 'concord cluster invite' | inside $i 'concord join -'; done
	inside 1 'concord token create --name operator --role root' >root
	inside 1 'cat /etc/concord/keys/ca.pem' >cluster-ca.pem
	export CONCORD_CLIENT_TLS_CA=cluster-ca.pem CONCORD_ENDPOINTS=10.0.0.1:2379,10.0.0.2:2379,10.0.0.3:2379
}

# add_settings MACHINE LINE...
add_settings() { printf '%s\n' "${@:2}" | inside "$1" "cat >>$settings"; }

# override MACHINE [LINE]... replaces the changes to the section Service of the unit.
override() {
	printf '%s\n' '[Service]' "${@:2}" | inside "$1" "mkdir -p $drop_ins; cat >$drop_ins/override.conf; systemctl daemon-reload"
}
restart_service() { inside "$1" 'systemctl restart --no-block concord'; }

# locally COMMAND... runs a function such as finds with the program on machine 3.
# shellcheck disable=SC2317 # the function calls c
locally() (
	c() { inside 3 "concord $*"; }
	"$@"
)

# follow_systemctl runs the systemctl commands of the advice on machine 3.
follow_systemctl() {
	local advised
	advised=$(grep -oP "'sudo \Ksystemctl [^']+" advice) && inside 3 "$advised"
}

# call_service PATH FLAG... calls n1 from machine 4 with the token in the file web.
call_service() { on 4 curl -sf -m 20 --cacert cluster-ca.pem -H "Authorization: Bearer $(cat web)" "https://10.0.0.1:2379$1" "${@:2}"; }
