# Comparisons with etcd, and tests with other programs: make compat SUITE=NAME

include tools/make/common.mk

OPERATIONS ?= 60000
differential: ## compare the responses to OPERATIONS (60000) random operations with seed SEED, and all errors
	go -C test/compat test ./differential -count=1 -v -timeout 60m -args -operations $(OPERATIONS) -seed $(SEED)

common: ## run the cases of etcd's API tests on etcd and on clusters of one and three members, with and without TLS
	go -C test/compat test ./commonapi -count=1 -timeout 60m

rights: ## call every method and route with every kind of credentials, on etcd and on three members
	go -C test/compat test ./rights -parallel 4 -count=1 -v -timeout 60m

authrules: ## apply the same random changes of users and roles to the code of etcd and Concord, and compare the permissions
	go -C test/compat test ./authrules -count=1

gateway: ## compare the JSON gateway, the HTTP pages, Lock and Election of etcd and Concord
	go -C test/compat test ./gateway -count=1 -v -timeout 15m

failures: ## compare etcd and Concord at a member that is cut off, starting, stopping, paused or full
	go -C test/compat test ./failures -run TestFailures -parallel 4 -count=1 -v -timeout 30m

etcdctl: ## run etcdctl on etcd and on three members of concord dev, and the suite prod
	go -C test/compat test ./etcdctl -count=1 -timeout 20m

prod: ## run etcdctl and curl with three members of concord serve --env prod, with TLS, certificates, passwords and tokens (needs curl)
	go -C test/compat test ./etcdctl -run '^TestProd$$' -count=1 -v -timeout 15m

clientv3: ## run etcd's Go client with its packages concurrency, leasing, mirror, namespace, naming and ordering
	go -C test/compat test ./clientv3 -count=1 -v -timeout 10m

coord: ## check that package coord, etcd's package concurrency, its service Lock and etcdctl exclude each other, on etcd and Concord
	go -C test/compat test ./coord -count=1 -timeout 15m

mixedlocks: ## use the same lock from concord lock, HTTP and etcd's Go client, while the leader is killed and a holder is suspended (needs flock)
	go -C test/compat test ./mixedlocks -count=1 -v -timeout 15m

migrate: ## copy 100,000 keys from Concord to etcd with etcdutl, and from etcd to Concord with concord import
	go -C test/compat test ./migrate -count=1 -v -timeout 30m

shim: ## run concord as a replacement of the program etcd, with etcd's flags, with and without TLS
	go -C test/compat test ./shim -count=1 -timeout 15m

kubestorage: ## run the storage tests of k8s.io/apiserver on etcd and on clusters of one and three members (downloads both)
	go -C test/compat/kubestorage test . -count=1 -v -timeout 30m

FOREIGN = go -C test/compat test ./foreign -count=1 -v -timeout 30m -run

kube-apiserver: ## run kube-apiserver on etcd and on clusters of one and three members, and three kube-apiservers on one store, also with TLS (the first build takes long)
	$(FOREIGN) TestKubeAPI -timeout 90m

npm: ## run the npm client etcd3 on etcd and on clusters of one and three members (needs npm and Node.js 26)
	$(FOREIGN) TestNpm

PYTHON_PACKAGES = python3-etcd3 python3-etcd3gw
python: ## run Debian's python3-etcd3 and python3-etcd3gw on the same clusters (installs them with apt-get, which needs root)
	dpkg -s $(PYTHON_PACKAGES) >/dev/null 2>&1 || apt-get install -y --no-install-recommends $(PYTHON_PACKAGES)
	$(FOREIGN) TestPython

coredns: ## run CoreDNS with its etcd plugin on the same clusters (downloads CoreDNS)
	$(FOREIGN) TestCoreDNS

PATRONI_PACKAGES = patroni python3-idna python3-psycopg2 postgresql procps iproute2

patroni: ## run Debian's Patroni with three PostgreSQL servers on the same clusters (installs them with apt-get, which needs root)
	dpkg -s $(PATRONI_PACKAGES) >/dev/null 2>&1 || apt-get install -y --no-install-recommends $(PATRONI_PACKAGES)
	$(FOREIGN) TestPatroni
	go -C test/compat test ./failures -run TestPatroni -count=1 -v -timeout 30m

move: ## follow the guide from etcd to Concord and back, below a running kube-apiserver and below Patroni (needs root and micromamba)
	dpkg -s $(PATRONI_PACKAGES) >/dev/null 2>&1 || apt-get install -y --no-install-recommends $(PATRONI_PACKAGES)
	test -x bin/move/bin/kube-apiserver || micromamba create -q -y -p "$(CURDIR)/bin/move" -c conda-forge etcd kubernetes-server=1.34
	go build -o bin/move/bin/concord ./cmd/concord
	PATH="$(CURDIR)/bin/move/bin:$$PATH" test/compat/move/run

collector: ## send traces and metrics of three members to OpenTelemetry's Collector (the first build takes long)
	go -C test/compat test ./otlp -count=1 -v -timeout 30m

consul: ## copy keys from a real Consul (installs it from conda-forge, which needs micromamba)
	go -C test/programs run ./consul
