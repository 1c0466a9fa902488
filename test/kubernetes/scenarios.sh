# The scenarios of the script run. Each has its own namespace with the Pod Security level
# restricted.
set -euo pipefail
root=$PWD image=image.repository=registry.example.com/concord
mount_backups='extraVolumes[0].name=b,extraVolumes[0].persistentVolumeClaim.claimName=backups'
mount_backups+=',extraVolumeMounts[0].name=b,extraVolumeMounts[0].mountPath=/backups'

# manual PAGE HEADING runs the shell blocks below a heading, word for word.
manual() {
	local commands
	commands=$(awk -v title="$2" '/^##+ / && !code { here = substr($0, index($0, " ") + 1) == title }
		/^```/ { code = $0 == "```sh" || $0 == "```shell"; next } here && code' "$root/docs/$1.md")
	echo "== $2 (after $SECONDS s)"
	timeout 10m bash -euxo pipefail -c "${commands:?the page has no commands below $2}"
}

await() {
	local end=$((SECONDS + 300))
	until "$@" >await.out 2>&1; do
		((SECONDS < end)) || { echo "timeout: $*" && cat await.out && return 1; }
		sleep 2
	done
}

c() { kubectl exec "$set-0" -- concord "$@"; }
prints() { "${@:2}" 2>&1 | tee -a log | grep -E "$1" >/dev/null || ((PIPESTATUS[2] == 0)); }
voters() { await prints "^$1 of $1 voters, survives $((($1 - 1) / 2))" c cluster status && rollout; }
rollout() { kubectl rollout status "statefulset/$set" --timeout=5m; }
change() { helm upgrade --install "${set%-etcd}" deploy/helm/concord --reuse-values --set "$image" "$@" >notes; }
lose() { kubectl delete pvc "${@/#/data-}" --wait=false && kubectl delete pod "$@"; }
directory() { echo "/var/lib/volumes/$(kubectl get pvc "$@" -o 'jsonpath={.spec.volumeName}')"; }
volume() { directory "data-$1" "${@:2}"; }

# claim NAME [FLAG]... creates a volume claim, and waits for its volume.
claim() {
	kubectl "${@:2}" create -f - <<<'{"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "'$1'"},
		"spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "4Gi"}}}}'
	kubectl "${@:2}" wait --for='jsonpath={.status.phase}=Bound' "pvc/$1" --timeout=5m
}

# load writes through the service, with a new connection for each key and without retries. It logs
# the exit codes of curl.
load() {
	local url i header=Accept:*/*
	url=${1:-https}://$(kubectl get service "$set" -o 'jsonpath={.spec.clusterIP}'):2379/v1/keys/load
	[ "$set" != concord ] || header="Authorization: Bearer $(c token create --prefix load/ --allow write)"
	await curl -sfk -m 5 -H "$header" -X PUT "$url/0"
	for ((i = SECONDS * 10000 + 1; i % 10000; i++)); do
		[ -e hold ] || curl -sfk -m 5 -H "$header" -X PUT "$url/$i" -o /dev/null -w "%{exitcode} load/$i\n" >>writes || true
		sleep 0.2
	done &
	writer=$!
}

no_write_is_lost() {
	local count
	count=$(grep -c '^0 ' writes || true)
	await awk "/^0 / { n++ } END { exit n <= ${count:-0} }" writes
	sed -n 's/^0 //p' writes | sort >acknowledged
	await c get --prefix load/ --keys-only
	grep -o 'load/[0-9]*' await.out | sort | comm -23 acknowledged - | diff /dev/null -
	echo "result: all $(wc -l <acknowledged) acknowledged writes exist"
}

install() {
	manual guides/kubernetes "Start a cluster"
	voters 3
	load
}

# The short version for CI.
quick() {
	install
	manual guides/kubernetes "Connect an application"
	await prints hello kubectl logs web
	kubectl port-forward service/concord 2379 &
	local name forwarder=$!
	kubectl get configmap concord-ca -o 'jsonpath={.data.ca\.crt}' >ca.crt
	for name in localhost concord "concord.$namespace"{,.svc,.svc.cluster.local}; do
		await prints '<title>' curl -sS --cacert ca.crt --connect-to ::127.0.0.1: "https://$name:2379/ui/"
	done
	kill $forwarder
	touch hold # a recovery has only the writes that its member has received
	await c put marker 1
	await kubectl exec concord-2 -- concord get marker
	lose concord-0 concord-1
	rm hold
	manual guides/repair "Recover on Kubernetes"
	voters 3
	no_write_is_lost
}

# A pod keeps its lock during five TTLs of its login, in which the leader is replaced.
identity() {
	manual guides/kubernetes "Start a cluster"
	manual guides/kubernetes "Log in with a service account"
	await prints jobs/report kubectl logs worker
	voters 3
	c issuer rule set worker --issuer pods --claim "sub=system:serviceaccount:$namespace:worker" --role worker --ttl 12s
	c cluster move-leader concord-1
	local end=$((SECONDS + 60))
	kubectl delete pod concord-1
	voters 3
	await eval "((SECONDS > $end))"
	prints "oidc:pods:system:serviceaccount:$namespace:worker \(pod worker\)" c history "$(kubectl logs worker | grep -m1 '^jobs/')"
	c get "$(kubectl logs worker | grep -m1 '^jobs/')"
	prints '^0$' kubectl get pod worker -o 'jsonpath={.status.containerStatuses[0].restartCount}'
	prints '12s +1$' c issuer rule ls
	echo "result: the pod has kept its lock for 60 s, with a login of 12 s"
	kubectl create token default --audience concord >other.jwt
	prints 'rule worker: needs sub=' kubectl exec -i concord-0 -- concord can - read jobs/report <other.jwt
	c issuer rule rm worker
	await prints 'no rule matches' kubectl logs worker
}

operations() {
	install
	manual guides/kubernetes "Add members"
	voters 5
	manual guides/kubernetes "Remove members"
	voters 3
	no_write_is_lost
	local before
	before=$(wc -l <writes)
	manual guides/kubernetes Upgrade
	change --set podLabels.round=second
	voters 3
	tail -n +$((before + 1)) writes | awk '$1 == 7 { refused++ } END { print "result:", refused + 0, "of", NR, "refused"; exit refused > 0 }'
	manual reference/kubernetes "Enlarge the volumes"
	helm uninstall concord --wait
	manual guides/kubernetes "Start a cluster"
	kill "$writer"
	load # the service has a new address
	no_write_is_lost
}

restores() {
	local old minute
	claim backups
	change --set "backup.to=/backups,$mount_backups"
	voters 3
	load
	c put state good
	manual guides/kubernetes "Back up"
	await prints good c backup dump /backups
	minute=$(date -u +%FT%T.%NZ)
	c put state bad
	await prints bad c backup dump /backups
	old=$(kubectl get secret concord -o 'jsonpath={.data.root\.token}' | base64 -d)
	manual guides/kubernetes "Replace the keys"
	voters 3
	await prints 'invalid auth token' c get state --token "$old"
	no_write_is_lost
	c pod restore /backups --at "$minute"
	prints good kubectl exec concord-2 -- concord get state
	prints 'last write: term [1-9]' c pod recover --previous --force --dry-run
	voters 3
	prints good c get state
	c pod recover --previous --force
	prints bad c get state
	manual guides/restore "Restore on Kubernetes"
	manual guides/restore "Restore on Kubernetes"
	c pod recover --data-dir /var/lib/concord/data --force
	prints bad c get state
	manual guides/restore "Restore on Kubernetes"
	voters 3
	prints good c get state
	await prints 'invalid auth token' c get state --token "$old"
	c pod prune --yes
	kubectl delete configmap concord-ca # only the volumes know the version
	change --set keys.version=1
	await prints 'must not be used again' kubectl logs concord-2
}

# Uses the plain manifests.
failures() {
	sed 's,"concord:,"registry.example.com/concord:,' deploy/kubernetes/concord.yaml >manifests
	kubectl apply -f manifests
	voters 3
	load
	local round
	RANDOM=$SEED
	for round in {0..8}; do
		case $((round % 3)) in
		0) lose "concord-$((RANDOM % 3))" ;;
		1) kubectl delete pod "concord-$((RANDOM % 3))" --now ;;
		2) kubectl apply -f manifests && kubectl delete pod concord-{0,1,2} ;;
		esac
		voters 3
	done
	no_write_is_lost
}

# scale_without_pod0 PATTERN COMMAND...: the new pods must log the pattern, and form no cluster.
scale_without_pod0() {
	local dir
	dir=$(volume "$set-0")
	mv "$dir" "$dir.away"
	kubectl delete pod "$set-0"
	"${@:2}"
	await prints "$1" kubectl logs "$set-2"
	! kubectl wait --for=condition=Ready "pod/$set-2" --timeout=15s || return 1
	mv "$dir.away" "$dir"
}

single() {
	change --set replicas=1,tls.enabled=false
	voters 1
	load http
	scale_without_pod0 . kubectl scale statefulset/concord --replicas=3
	voters 3
	kubectl scale statefulset/concord --replicas=0
	kubectl wait --for=delete pod concord-{0,1,2} --timeout=5m
	kubectl delete pvc data-concord-0
	kubectl scale statefulset/concord --replicas=1
	await prints 'has lost its data' kubectl logs concord-0
	! kubectl wait --for=condition=Ready pod/concord-0 --timeout=15s || return 1
	kubectl scale statefulset/concord --replicas=3
	voters 3
	await c pod shrink 1 # it refuses while a voter is slow
	kubectl scale statefulset/concord --replicas=1
	no_write_is_lost
}

templates() {
	render() { helm template concord deploy/helm/concord --set "$image,replicas=$1" | kubectl "${2:-apply}" -f -; }
	render 3
	voters 3
	c put kept yes
	render 3 delete
	kubectl wait --for=delete pod concord-{0,1,2} --timeout=5m
	kubectl delete pvc data-concord-0
	render 1
	await prints 'has lost its data' kubectl logs concord-0
	render 3
	await prints '^yes' c get kept
}

# Replaced keys do not return without the volumes, and the secret of a neighbour does not become the
# new keys.
keys() {
	change --set replicas=1 --wait --wait-for-jobs
	change --set keys.version=2 --wait --wait-for-jobs
	kubectl create secret generic concord-v3 --from-literal=secret=other --from-literal=root.token=other
	kubectl create secret generic concord-tls-v3 --from-literal=ca.crt=other
	change --set keys.version=3
	await prints 'belongs to another release' kubectl logs concord-0
	helm uninstall concord --wait
	kubectl delete pvc/data-concord-0 configmap/concord-formed
	prints 'keys.version=2' change --set replicas=1
	helm template concord deploy/helm/concord --set "$image,replicas=1" | kubectl apply -f -
	await prints 'must not be used again' kubectl logs concord-0
}

# copy_to NAMESPACE [SECRET]... copies the volumes of an idle cluster and the secrets, as a tool for
# backups does.
copy_to() {
	local name
	voters 3
	c put app/greeting hello
	kubectl create namespace "$1"
	for name in "${@:2}"; do
		kubectl get secret "$name" -o yaml | sed '/^  \(namespace\|uid\|resourceVersion\):/d' | kubectl -n "$1" create -f -
	done
	for name in "$set"-{0,1,2}; do
		claim "data-$name" -n "$1"
		await cp -a "$(volume "$name")/." "$(volume "$name" -n "$1")"
	done
}

# stays_separate NAMESPACE checks the running copy in that namespace, also after a restart of the
# original.
stays_separate() {
	local pod drill=(kubectl -n "$1" exec "$set-0" -- concord)
	await prints '^3 of 3 voters' "${drill[@]}" cluster status
	for pod in "$set"-{0,1,2}; do kubectl logs "$pod"; done >original.log
	! grep -E 'the peer has restarted|two processes|peer rejected' original.log || return 1
	kubectl delete pod "$set"-{0,1,2}
	await "${drill[@]}" put only/copy 1
	voters 3
	no_write_is_lost
	prints '^hello' c get app/greeting
	prints '^0$' c get --prefix only/ --count
	prints '^0$' "${drill[@]}" get --prefix load/ --count
	"${drill[@]}" cluster members >members
	! grep -F ".$namespace.svc" members || return 1
	kubectl delete namespace "$1" --wait=false
	echo "result: the copy is a separate cluster"
}

# backups_wait_for_confirmation NAMESPACE starts the copy in that namespace with the values of the
# original. Its destination is a copy of the original's backups, so that each change there is due to
# its pods.
backups_wait_for_confirmation() {
	local dir drill=(kubectl -n "$1" exec concord-0 -- concord)
	claim backups -n "$1"
	dir=$(directory backups -n "$1")
	await cp -a "$(directory backups)/." "$dir"
	cp -a "$dir" backups.before
	helm get values concord -o yaml >values.yaml
	change -f values.yaml --namespace "$1" --wait
	await "${drill[@]}" put only/copy 1
	kubectl -n "$1" delete pod concord-{0,1,2}
	await prints '^3 of 3 voters' "${drill[@]}" cluster status
	await prints 'backups are paused' "${drill[@]}" cluster status
	diff -r backups.before "$dir"
	await "${drill[@]}" backup schedule --confirm
	await prints only/copy "${drill[@]}" backup dump /backups
	kubectl delete namespace "$1" --wait=false
	echo "result: the copy has not changed the backups before the confirmation"
}

copy() {
	claim backups
	change --set "backup.to=/backups,$mount_backups"
	copy_to drill concord concord-tls
	await prints hello c backup dump /backups
	copy_to staging concord concord-tls
	backups_wait_for_confirmation staging
	load
	manual guides/kubernetes "Run a drill with a copy"
	stays_separate drill
	c put after/drill 1
	await prints after/drill c backup dump /backups
}

copy_etcd() {
	set=store-etcd
	change -f deploy/helm/concord/values-etcd.yaml
	copy_to drill-etcd
	load http
	change -f deploy/helm/concord/values-etcd.yaml --namespace drill-etcd --wait
	await prints '^hello' kubectl -n drill-etcd exec store-etcd-0 -- concord get app/greeting
	stays_separate drill-etcd
}

wrong_image() {
	change --set image.repository=registry.example.com/typo
	change
	eval "$(grep 'delete pod' notes)"
	voters 3
}

own_secrets() {
	concord init kube --host "*.$set-headless.$namespace.svc" >/dev/null
	kubectl create secret generic "$set" --from-file=kube/{secret,root.token}
	kubectl create secret generic "$set-tls" --from-file={tls.crt=kube/server.pem,tls.key=kube/server.key,ca.crt=kube/ca.pem}
}

released() {
	own_secrets
	helm install concord "$WORK/released/deploy/helm/concord" --set "$image"
	voters 3
	load
	manual guides/kubernetes Upgrade
	voters 3
	kubectl get secret concord -o 'jsonpath={.data.secret}' | base64 -d | cmp - kube/secret
	manual guides/kubernetes "Replace the keys"
	no_write_is_lost
}

etcd() {
	set=store-etcd
	manual reference/kubernetes "Replace a chart for etcd"
	load http
	manual reference/kubernetes "Add and remove a member of etcd"
	voters 3
	no_write_is_lost
	touch hold
	await c put marker 1
	await kubectl exec store-etcd-2 -- concord get marker
	prints 'last write: term [1-9]' c pod recover --force --dry-run
	prints 'second cluster' c pod recover --force
	lose store-etcd-0 store-etcd-1
	await c version
	await kubectl exec store-etcd-1 -- concord version
	kubectl wait --for=condition=Ready=false pod/store-etcd-2 --timeout=5m
	rm hold
	manual guides/repair "Recover in the mode etcd"
	voters 3
	no_write_is_lost
	c backup create - >monday.backup
	manual guides/restore "Restore in the mode etcd"
	await c get load/0
	scale_without_pod0 'waits for the pod' change --set replicas=3
}

etcd_tls() {
	set=store-etcd
	concord tls ca
	concord tls server member --peer --host "*.store-etcd-headless.$namespace.svc"
	kubectl create secret generic store-etcd-tls --from-file={tls.crt=tls/member.pem,tls.key=tls/member.key,ca.crt=tls/ca.pem}
	change -f deploy/helm/concord/values-etcd.yaml --set tls.enabled=true,tls.peerSecretName=store-etcd-tls
	voters 3
	load
	kubectl delete pod store-etcd-1
	voters 3
	no_write_is_lost
}

# run_one runs in its own process. The reference names the namespace default for etcd.
run_one() {
	namespace=${1//_/-} set=concord
	[ "$1" != etcd ] || namespace=default
	cd "$(mktemp -d -p "$WORK")"
	ln -s "$root/deploy" .
	cp "$KUBECONFIG" kubeconfig
	export KUBECONFIG=$PWD/kubeconfig
	exec 3>&1 >>log 2>&1
	trap "report $1 \$?" EXIT
	[ "$namespace" = default ] || kubectl create namespace "$namespace"
	kubectl label namespace "$namespace" pod-security.kubernetes.io/enforce=restricted
	kubectl config set-context test --namespace "$namespace"
	"$1"
}

report() {
	set +e
	[ -z "${writer:-}" ] || kill "$writer"
	if [ "$2" = 0 ]; then
		echo "ok $1, in $SECONDS s" && grep '^result:' log
	else
		echo "FAILED $1"
		tail -n 30 log
		kubectl get pods
		for pod in $(kubectl get pods -o name); do
			kubectl logs "$pod" --prefix --tail=8 --previous
			kubectl logs "$pod" --prefix --tail=8
		done
	fi >&3
	kubectl delete statefulset --all --wait=false
}

if [ "${1:-}" = --one ]; then
	run_one "$2"
else
	xargs -n 1 -P 4 bash "$0" --one <<<"${*:-failures operations restores etcd released single quick identity etcd_tls copy copy_etcd keys templates wrong_image}"
fi
