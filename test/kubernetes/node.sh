# The first process in the namespaces of the script run. It starts Kubernetes, and then runs its
# arguments.
set -euo pipefail
[ $$ = 1 ]
PATH=$TOOLS/bin:$TOOLS/usr/bin:$TOOLS/usr/sbin:$PATH
address=192.0.2.1 services=10.96.0.0/16 pods=10.244.0.0/20 registry=registry.example.com

start() { "$@" >"/var/log/$1" 2>&1 & }

await() {
	local end=$((SECONDS + 300))
	until "$@" >/dev/null 2>&1; do
		((SECONDS < end)) || { tail -n 5 /var/log/{kube*,con*d}; echo "timeout: $*"; exit 1; } >&2
		sleep 0.5
	done
}

# Hides the state of the machine, and makes its kernel settings read-only. The kubelet writes to
# copies.
isolate() {
	local dir type options setting
	findmnt -rn -t cgroup,cgroup2 -o TARGET,FSTYPE,FS-OPTIONS >cgroups
	for dir in /run /var/lib /var/log; do mkdir -p ".$dir" && mount --bind ".$dir" $dir; done
	mount --mkdir -t tmpfs none /var/lib/containerd # the end of a container syncs the whole file system below its overlay
	mount -t sysfs none /sys
	mount -o remount,bind,ro /sys
	mount -t tmpfs none /sys/fs/cgroup
	while read -r dir type options; do mount --mkdir -t "$type" -o "$options" none "$dir"; done <cgroups
	if [ -e /sys/fs/cgroup/cgroup.controllers ]; then
		mkdir /sys/fs/cgroup/init
		xargs -n 1 </sys/fs/cgroup/cgroup.procs >/sys/fs/cgroup/init/cgroup.procs || true
	fi
	for dir in /proc/sys/{fs,kernel,net/netfilter,vm}; do mount -o bind,ro $dir $dir; done
	for setting in /proc/sys/{kernel/{panic,panic_on_oops,keys/root_max{keys,bytes}},vm/{overcommit_memory,panic_on_oom}}; do
		cp $setting . && mount --bind "${setting##*/}" $setting
	done
	echo "nameserver $address" >resolv.conf
	# On Ubuntu, /etc/resolv.conf is a link into /run, whose files are hidden now.
	[ -e /etc/resolv.conf ] || install -D /dev/null "$(realpath -m /etc/resolv.conf)"
	mount --bind resolv.conf /etc/resolv.conf
	mount --bind /dev/null /dev/kmsg
	mount --make-rshared /
	hostname node
	ip -batch - <<-END
		link set lo up
		link add node up type bridge
		address add $address/24 dev node
		route add $services dev node
	END
	echo 1 >/proc/sys/net/ipv4/ip_forward
}

# The image of the sandbox only sleeps. Concord for the node itself is taken from its image.
start_containerd() {
	local file
	mkdir cni pause program
	cat >cni/pods.conf <<<'{"cniVersion": "1.0.0", "name": "pods", "type": "ptp",
		"ipam": {"type": "host-local", "subnet": "'$pods'", "routes": [{"dst": "0.0.0.0/0"}]}}'
	cat >containerd.toml <<-END
		version = 2
		disabled_plugins = ["io.containerd.snapshotter.v1.aufs", "io.containerd.internal.v1.opt"]
		[plugins."io.containerd.grpc.v1.cri"]
		restrict_oom_score_adj = true
		sandbox_image = "$registry/pause:1"
		cni = { conf_dir = "$WORK/cni", bin_dir = "$TOOLS/usr/lib/cni" }
	END
	start containerd --config containerd.toml
	tar -cf pause/layer -C "$(dirname "$(command -v busybox)")" busybox
	printf '{"os": "linux", "architecture": "%s", "config": {"Entrypoint": ["/busybox", "sleep", "100d"]},
		"rootfs": {"type": "layers", "diff_ids": ["sha256:%.64s"]}}' "$(dpkg --print-architecture)" "$(sha256sum pause/layer)" >pause/config
	echo '[{"RepoTags": ["'$registry'/pause:1"], "Config": "config", "Layers": ["layer"]}]' >pause/manifest.json
	local -x CONTAINERD_NAMESPACE=k8s.io
	await ctr version
	tar -c -C pause layer config manifest.json | ctr images import -
	for file in image-*.tar; do
		ctr images import "$file"
		ctr images tag "$(ctr images ls -q | grep concord:latest)" "$registry/concord:$(basename "${file#image-}" .tar)"
	done
	ctr images mount "$registry/concord:$VERSION" program
}

start_kubernetes() {
	local token common=(--kubeconfig "$KUBECONFIG") single=(--leader-elect=false --secure-port=0)
	concord init pki --host $address --host 10.96.0.1 --host kubernetes.default.svc
	token=$(<pki/root.token)
	echo "$token,admin,admin,system:masters" >tokens
	kubectl config set-cluster test --server "https://$address:6443" --certificate-authority pki/ca.pem --embed-certs
	kubectl config set-credentials test --token "$token"
	kubectl config set-context test --cluster test --user test
	kubectl config use-context test
	start concord etcd --data-dir /var/lib/etcd --{listen,advertise}-client-urls=http://127.0.0.1:3379
	start kube-apiserver --etcd-servers=http://127.0.0.1:3379 --advertise-address=$address --service-cluster-ip-range=$services \
		--{tls-cert,service-account-key}-file=pki/server.pem --{tls-private,service-account-signing}-key-file=pki/server.key \
		--service-account-issuer=https://$address:6443 --token-auth-file=tokens --authorization-mode=RBAC \
		--kubelet-preferred-address-types=InternalIP
	await kubectl get --raw /readyz
	start kube-scheduler "${common[@]}" "${single[@]}"
	start kube-controller-manager "${common[@]}" "${single[@]}" --root-ca-file=pki/ca.pem --flex-volume-plugin-dir=/var/lib/flex \
		--node-monitor-grace-period=1h
	start kubelet "${common[@]}" --node-ip=$address --cluster-dns=$address --cluster-domain=cluster.local --fail-swap-on=false \
		--eviction-hard= --image-gc-high-threshold=100 --make-iptables-util-chains=false --max-open-files="$(ulimit -Hn)" \
		--oom-score-adj=0 --sync-frequency=10s --volume-plugin-dir=/var/lib/flex
	start kube-proxy "${common[@]}" --proxy-mode=nftables --cluster-cidr=$pods --oom-score-adj=0 \
		--conntrack-{max-per-core,tcp-timeout-established,tcp-timeout-close-wait}=0
	cat >Corefile <<-END
		. {
		bind $address
		cache 30
		kubernetes cluster.local {
		kubeconfig $KUBECONFIG test
		}
		}
	END
	start coredns
}

# Each volume is used once. Unlike a hostPath, a local volume honours fsGroup.
volumes() {
	local name
	echo '{"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "provisioner": "example.com/none", "allowVolumeExpansion": true,
		"metadata": {"name": "local", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}}}'
	for name in v{1..80}; do
		mkdir -p "/var/lib/volumes/$name/lost+found"
		echo '{"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "'$name'"}, "spec": {"storageClassName": "local",
			"capacity": {"storage": "4Gi"}, "accessModes": ["ReadWriteOnce"], "local": {"path": "/var/lib/volumes/'$name'"}, "nodeAffinity":
			{"required": {"nodeSelectorTerms": [{"matchExpressions": [{"key": "kubernetes.io/os", "operator": "Exists"}]}]}}}}'
	done
}

cd "$WORK"
{
	isolate
	start_containerd
	start_kubernetes
	volumes | kubectl create -f -
} >setup.log
await kubectl wait --for=condition=Ready node/node
await kubectl get serviceaccount default
echo "Kubernetes is ready after $SECONDS s"
cd "$OLDPWD"
"$@"
