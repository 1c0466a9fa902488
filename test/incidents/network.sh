# shellcheck shell=bash
# The incidents of the script run in the network between the members. In most of them, the
# established connections keep working.
# shellcheck disable=SC2154 # the script run sets silent

incident_closed_leader() {
	drop 1 tcp dport 2380 tcp flags == syn
	expect peer_port:n1 'n1 runs.*new connection to its peer port' 'open this port' unblock 1
}
incident_no_new_outgoing() {
	drop 3 tcp sport 2380 tcp flags == 'syn|ack'
	expect peer_port:n3 'n3 can open no new connection' 'outgoing.*n3' unblock 3
}
incident_ephemeral_ports() {
	on 1 sysctl net.ipv4.ip_local_port_range='40000 40001' net.ipv4.ip_local_reserved_ports=40000-40001
	expect peer_port:n1 'n1 can open no new.*no ephemeral port' ip_local_port_range on 1 sysctl net.ipv4.ip_local_port_range='32768 60999'
}
incident_blackhole_route() {
	on 3 ip route add blackhole 10.0.0.2
	finds link 'from n3: a local route' routes
	on 3 ip route del blackhole 10.0.0.2 && recovers
}
incident_partial_partition() {
	drop 1 ip saddr 10.0.0.3 && drop 3 ip saddr 10.0.0.1
	finds link 'n1 cannot reach n3' 'the firewall'
	unblock 1 && unblock 3 && recovers
}
set_netmask() { on 3 ip -4 addr flush dev eth0 && on 3 ip addr add "10.0.0.3/$1" dev eth0; }
incident_wrong_netmask() {
	set_netmask 31
	finds link 'n1 cannot reach n3.*from n3: .*network is unreachable' routes
	set_netmask 24 && recovers
}
hardware_address() { on "$1" ip -brief link show eth0 | awk '{ print $3 }'; }
incident_stale_arp() {
	local hardware
	CONCORD_ENDPOINTS+=,10.0.0.3:2379
	hardware=$(hardware_address 3)
	for i in 1 2; do on $i ip neigh replace 10.0.0.3 lladdr "$hardware" dev eth0 nud permanent; done
	on 3 ip link set eth0 address 02:00:00:00:00:33 && ip neigh flush dev switch
	finds "$silent:n3" 'n3 runs and answers this client, but cannot reach' 'the link of n3'
	for i in 1 2; do on $i ip neigh del 10.0.0.3 dev eth0; done
	recovers
}
incident_udp_blocked() {
	for i in 1 2 3; do drop $i iif eth0 ip protocol udp; done
	does_no_harm
}
incident_reset_connections() {
	on 3 nft 'add table ip t; add chain ip t in { type filter hook input priority 0; }'
	on 3 nft add rule ip t in tcp dport 2380 numgen inc mod 100 == 0 reject with tcp reset
	expect slow_link:n3 'to n3 are cut about every' 'firewall, NAT or proxy' unblock 3
}
incident_path_mtu() {
	for i in 1 2 3; do on $i ip link set eth0 gso_max_segs 1; done # a bridge forwards combined packets of any size
	ip link set n3 mtu 1300
	expect peer_port 'n3.*MTU: 1200 bytes of data arrive' 'one MTU' ip link set n3 mtu 1500
}
set_buffers() { on 3 sysctl net.ipv4.tcp_rmem="4096 4096 $1" && restart 3; }
incident_small_buffers() {
	set_buffers 4096
	finds system_limit:n3 'n3 limits TCP buffers' 'raise net.ipv4.tcp_rmem'
	set_buffers 6291456 && recovers
}
set_listen_queue() { on 3 sysctl net.core.somaxconn="$1" && restart 3; }
incident_listen_queue() {
	set_listen_queue 1 && keep curl -s -m 2 --parallel --parallel-immediate 'http://10.0.0.3:2379/livez?[1-30]'
	finds system_limit:n3 'n3 has dropped.*listen queues' 'raise net.core.somaxconn'
	set_listen_queue 4096 && recovers
}
incident_lost_join_file() {
	echo 10.0.0.1:2380 >addresses && restart 3 --join-file addresses && mv addresses away
	expect discovery:n3 'n3 .*join-file.*no such file' 'correct the file' mv away addresses
}
incident_outdated_endpoint() {
	await first endpoint 'no member advertises this address.*n3 is at .*10.0.0.3.*remove it' --endpoints 10.0.0.1:2379,10.0.0.4:2379 >found
	recovers
}
incident_blocked_operator() {
	for i in 1 2; do drop $i tcp dport 2379; done
	prints 'firewall between this machine and the client ports' c doctor
	grep timeout output >found
	unblock 1 && unblock 2 && recovers
}
prepare_port_mapping() { use_client_tls; }
incident_port_mapping() {
	stop 3 && on 3 nft 'add table ip t; add chain ip t in { type nat hook prerouting priority -100; }'
	on 3 nft add rule ip t in tcp dport 2380 dnat to 10.0.0.3:2379 && start 3
	finds "$silent:n3" 'n3 .*no peer port, but a client port' 'port mapping'
	unblock 3 && recovers
}

# set_address MACHINE NUMBER
set_address() {
	on "$1" ip -4 addr flush dev eth0 && on "$1" ip addr add "10.0.0.$2/24" dev eth0
	ip neigh flush dev switch && forget_neighbors
}
prepare_swapped_ips() { list_peers; }
incident_swapped_ips() {
	sleep 6 # the members note each other's hardware addresses
	stop 2 && stop 3 && set_address 2 3 && set_address 3 2 && start 2 && start 3
	finds address_taken 'another machine uses the IP address 10.0.0.[23] of n[23]' 'give that machine another IP address'
	set_address 2 2 && set_address 3 3 && recovers
}

# add_ipv6 MACHINE also lists the neighbors, because their discovery needs multicast.
add_ipv6() {
	local i
	on "$1" ip addr add "fd00::$1/64" dev eth0 nodad
	for i in 1 2 3; do on "$1" ip neigh replace "fd00::$i" lladdr "$(hardware_address $i)" dev eth0; done
}
prepare_ipv6_off() {
	for i in 1 2 3; do add_ipv6 $i; done
	export peers='n1=[fd00::1]:2380,n2=[fd00::2]:2380,n3=[fd00::3]:2380'
}
incident_ipv6_off() {
	CONCORD_ENDPOINTS+=,10.0.0.3:2379
	sleep 10 # n3 notes that its machine has the address
	on 3 sysctl net.ipv6.conf.all.disable_ipv6=1
	finds "$silent|address:n3" 'machine of n3 has lost its IP address fd00::3' 'this address again.*IPv6 was turned off'
	on 3 sysctl net.ipv6.conf.all.disable_ipv6=0 && add_ipv6 3 && recovers
}

prepare_leader_key_usage() { use_peer_tls; }
incident_leader_key_usage() {
	certify_machine 1 ca serverAuth
	finds peer_port:n1 'n1 can open no new.*certificate for n1.*key usage' 'give n1 a current peer certificate'
	certify_machine 1 ca && recovers
}
prepare_leader_authority() { use_peer_tls; }
incident_leader_authority() {
	authority other && certify_machine 1 other
	expect peer_port:n1 'n1 .*unknown.* authority' 'give n1 a current peer certificate' certify_machine 1 ca
}
prepare_wrong_peer_ca() {
	use_peer_tls && flags+=(--peer-tls-ca ca%.pem)
	for i in 1 2 3; do cp ca.pem ca$i.pem; done
}
incident_wrong_peer_ca() {
	authority other && cp other.pem ca2.pem
	expect peer_port:n2 'n2 .*unknown.* authority' 'peer CA file.* of n2' cp ca.pem ca2.pem
}
prepare_untrusted_endpoint() { use_client_tls; }
incident_untrusted_endpoint() {
	authority other && certify_machine 2 other && keep https 2
	await first endpoint '^warning: .*endpoint 10.0.0.2:2379.*unknown authority.*give this member a current certificate' >found
	certify_machine 2 ca && recovers
}

# The packets of n3 leave through a second interface, so rp_filter drops those at the first one.
incident_rp_filter() {
	CONCORD_ENDPOINTS+=,10.0.0.3:2379
	ip link add router up multicast off type veth peer eth1 netns n3 && ip addr add 10.9.0.1/24 dev router
	sysctl net.ipv4.ip_forward=1 net.ipv4.conf.{all,router}.rp_filter=0
	on 3 ip addr add 10.9.0.3/24 dev eth1 && on 3 ip link set eth1 multicast off up
	on 3 sysctl net.ipv4.conf.{all,eth0}.rp_filter=1
	on 3 ip route add 10.0.0.0/30 via 10.9.0.1 src 10.0.0.3
	finds "$silent:n3" 'n3 runs and answers this client, but cannot reach' "the routes .'ip route get'"
	prints 'dev eth1' on 3 ip route get 10.0.0.1
	on 3 ip route del 10.0.0.0/30 && recovers
}

# open_named_port KIND NUMBER opens a port of n3 when the first finding names it.
open_named_port() { finds "${1}_port:n3" "n3 runs.*$1 port" 'the firewall' && on 3 nft insert rule ip t in th dport "$2" accept; }
incident_firewalld() {
	sleep 10 # the members test each other's client ports
	stop 3 && on 3 nft 'add table ip t; add chain ip t in { type filter hook input priority 0; }'
	on 3 nft add rule ip t in iif eth0 ct state new reject with icmp type admin-prohibited
	start 3
	open_named_port peer 2380
	open_named_port client 2379
	open_named_port gossip 7946
	recovers
}
incident_stateless_firewall() {
	drop 3 iif eth0 th dport != '{ 2379, 2380, 7946 }'
	expect peer_port:n3 'n3 can connect to no other' 'the firewall for outgoing connections' unblock 3
}

# Not every kernel can damage packets, so the receivers drop them, as after a wrong checksum.
incident_corrupting_nic() {
	for i in 1 2; do drop $i ip saddr 10.0.0.3 numgen random mod 10 lt 3; done
	finds slow_link 'n3.* loses packets' 'faulty interfaces'
	unblock 1 && unblock 2 && recovers
}
incident_dhcp_expired() {
	on 3 ip -4 addr flush dev eth0
	finds member_down:n3 'n3 has not responded' 'the machine and the link of n3'
	set_address 3 3 && recovers
}

# The switch sends the packets for a hardware address to the machine that has used it last. Doctor
# does not name the duplicate. It reports lost packets or a silent member, and at times a firewall.
incident_duplicate_mac() {
	on 4 ip link set eth0 address "$(hardware_address 3)"
	CONCORD=python3 launch 4 -c '
import socket, time
sender = socket.socket(type=socket.SOCK_DGRAM)
for _ in range(40000):
    sender.sendto(b"x", ("10.0.0.100", 9))
    time.sleep(0.005)'
	finds "slow_link|$silent" 'n3.*(loses packets|not respond)' 'the link of n3|check the network'
	on 4 ip link set eth0 address 02:00:00:00:00:44 && recovers
}

# inspect_tls lets a proxy with a certificate of its own answer at the client port of n3.
inspect_tls() {
	authority inspection && certify firewall inspection subjectAltName=IP:10.0.0.3 && cat firewall.key >>firewall.pem
	printf '%s\n' global 'maxconn 200' 'listen firewall' 'bind :3129 ssl crt firewall.pem' \
		'server n3 127.0.0.1:2379 ssl verify none' >firewall.cfg
	on 3 haproxy -D -f firewall.cfg
	on 3 nft 'add table ip t; add chain ip t in { type nat hook prerouting priority -100; }'
	on 3 nft add rule ip t in tcp dport 2379 redirect to 3129
}

# Doctor names the unknown authority. The proxy is only one of the possible causes in its advice.
prepare_tls_inspection() { use_client_tls; }
incident_tls_inspection() {
	CONCORD_ENDPOINTS+=,10.0.0.3:2379
	inspect_tls
	await first endpoint 'endpoint 10.0.0.3:2379.*unknown authority' >found
	grep 'next: .*a proxy' found
	unblock 3 && https 3 && recovers
}

# kube-proxy binds the external IP address of a service on every node.
incident_ipvs_external_ip() {
	CONCORD_ENDPOINTS+=,10.0.0.3:2379
	for i in 1 2; do on $i ip link add kube-ipvs0 type bridge && on $i ip addr add 10.0.0.3/32 dev kube-ipvs0; done
	finds "$silent:n3" 'n3 .*another member or cluster answers at its peer address' 'no other machine has its address'
	for i in 1 2; do on $i ip addr del 10.0.0.3/32 dev kube-ipvs0; done
	recovers
}

# Doctor names the failed connections. NAT is only one of the possible causes in its advice.
incident_stale_snat() {
	stop 3 && on 3 nft 'add table ip t; add chain ip t out { type nat hook postrouting priority 100; }'
	on 3 nft add rule ip t out oif eth0 snat to 10.0.0.77 && start 3
	finds peer_port:n3 'n3 can connect to no other' 'its NAT rules'
	unblock 3 && recovers
}

# Doctor names the refused connections, but not the limit of their rate.
incident_ufw_limit() {
	on 3 nft 'add table ip t; add chain ip t in { type filter hook input priority 0; }'
	on 3 nft add rule ip t in iif eth0 tcp dport 2379 tcp flags syn limit rate over 12/minute burst 6 packets reject
	keep http root /v1/keys/kept --connect-to ::10.0.0.3:
	expect client_port:n3 'n3 runs.*client port.*connection refused' 'next: a firewall or NAT rule rejects.*open this port' unblock 3
}

# Doctor names the failed connections. Only the command in its advice shows the tunnel.
incident_vpn_policy_route() {
	CONCORD_ENDPOINTS+=,10.0.0.3:2379
	on 3 ip link add tun0 up arp off multicast off type veth peer dead && on 3 ip link set dead multicast off up
	on 3 ip addr add 10.8.0.2/24 dev tun0 && on 3 ip route add default dev tun0 table 52
	on 3 ip rule add to 10.0.0.0/30 table 52
	finds "$silent:n3" 'n3 runs and answers this client, but cannot reach' "the routes .'ip route get'"
	prints 'dev tun0 table 52' on 3 ip route get 10.0.0.1
	on 3 ip rule del to 10.0.0.0/30 table 52 && recovers
}

# Doctor names the failed connections between running members, but not the switch.
isolate_ports() { for i in 1 2 3; do bridge link set dev n$i isolated "$1"; done; }
incident_port_isolation() {
	CONCORD_ENDPOINTS+=,10.0.0.3:2379
	isolate_ports on
	await first no_majority 'no majority.*runs and answers this client, but cannot reach' >found
	grep 'next: check the routes.*between the members that run' found
	isolate_ports off && recovers
}
prepare_ca_same_name() { prepare_wrong_peer_ca; }
incident_ca_same_name() {
	CONCORD_ENDPOINTS+=,10.0.0.3:2379
	mkdir rerun && (cd rerun && authority ca)
	stop 3 && certify_machine 3 rerun/ca && cp rerun/ca.pem ca3.pem && start 3
	finds "$silent:n3" 'n3 .*signed by different authorities; use certificates of one authority' 'next: compare the peer certificate'
	certify_machine 3 ca && cp ca.pem ca3.pem && recovers
}
