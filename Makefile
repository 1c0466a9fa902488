# "make" without a target lists the targets.

.DEFAULT_GOAL := help
.PHONY: help build test race lint fuzz sim shape sim-long kills powercut silences rolls formations chaos-short bench-embedded bench-writer bench-restart ci

# Variables set seeds and sizes, for example: make sim SEEDS=5000 START=1000
SEEDS ?= 1000
START ?= 1
SEED  ?= 1
KILLS ?= 1000
CUTS  ?= 100
SILENCES ?= 200
ROLLS ?= 50
FORMATIONS ?= 20
LOCKS_TIME ?= 2m
HOURS ?= 8
OPERATIONS ?= 60000
BENCH ?= -stores concord,hashicorp,etcd -members 1 -writers 1024 -rounds 3 -duration 2s
KEYS  ?= 1000000

help: ## list the targets
	@awk -F ':.*## ' '/^[a-z0-9-]+:.*## / { printf "  make %-22s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

build: ## build the program as ./bin/concord
	go build -o bin/concord ./cmd/concord

test: ## run all tests
	go test ./...
	go -C test/programs test -count=1 ./...

race: ## run all tests except the simulator with the race detector
	RACE_SKIP='^$$' .ci/run race commandrace

lint: ## check formatting, go vet, staticcheck and the rules of this project
	.ci/run fmt vet staticcheck
	go test ./test/lint

fuzz: ## run every fuzz test for FUZZ_TIME (2s)
	.ci/run fuzz

.PHONY: generate proto
generate: proto ## write all generated files
	go generate ./...
	go -C test/kubernetes generate

proto: ## generate the Go code and descriptors from api/*.proto
	go -C tools generate ./protogen

# Fuzz tests of the decoders that process unauthenticated input; see docs/reference/security.md.
UNAUTHENTICATED = ./server:FuzzMethods ./server:FuzzHTTP ./server:FuzzConnection ./internal/api/gate:FuzzJWT ./internal/api/etcdapi:FuzzExtensions \
	./internal/setup/invitation:FuzzParse ./kv:FuzzParseSecretToken ./internal/api/httpapi/adminapi:FuzzRead ./internal/api/httpapi/adminapi:FuzzToken ./internal/member:FuzzPeerRequest ./internal/cluster/transport:FuzzFrames ./internal/cluster/transport:FuzzHandshake ./internal/cluster/transport:FuzzEndpoint \
	./internal/api/httpapi/keysapi:FuzzMergeJSON ./internal/api/httpapi/keysapi:FuzzETags ./internal/api/dnsapi:FuzzRespond ./internal/api/etcdapi/kvstream:FuzzPlainPut \
	./internal/cluster/bootstrap:FuzzMessage ./internal/replica:FuzzReceive ./internal/replica:FuzzPayload ./internal/storage/snapshot:FuzzVerify \
	./internal/cluster/discovery:FuzzGossip ./internal/cluster/discovery:FuzzState ./internal/cluster/discovery:FuzzAnnouncement ./internal/cluster/discovery:FuzzBeacon ./internal/cluster/discovery:FuzzSeeds
LONG ?= 10m

.PHONY: fuzz-long secrets security

fuzz-long: ## fuzz all decoders of unauthenticated input, for LONG (10m) each
	for target in $(UNAUTHENTICATED); do \
		echo "$$target"; go test $${target%%:*} -run '^$$' -fuzz "^$${target##*:}\$$" -fuzztime $(LONG) -fuzzminimizetime 300x -parallel 1 -timeout 0 || exit 1; \
	done

secrets: ## search the output and the files of one member and of three members for secrets
	go test -tags long ./cmd/concord -run '^(TestScannerFindsLeaks|TestSecrets)' -count=1 -v -timeout 30m

.PHONY: rights
rights: ## run each client command with each kind of caller, in a new cluster, with a new leader and after a restart
	go test -tags long ./cmd/concord -run '^TestRights$$' -count=1 -timeout 30m

.PHONY: rotation compat-prod
rotation: ## change the cluster secret of three members twice while clients write; no write may fail
	go test -tags long ./cmd/concord -run '^TestRotation$$' -count=1 -v -timeout 30m

.PHONY: upgrade
upgrade: ## upgrade a cluster from each released commit member by member while clients write
	go -C test/programs run ./upgrade

.PHONY: limits
limits: ## test a member with clients that use many connections, watches and large results (needs ulimit -n 20000)
	go -C test/programs run ./limits -only '^(idle|watches that|slow|incomplete|end)'
	go -C test/programs run ./limits -memory-limit 256MiB -only 'large|leases|one stream|unread'
	go -C test/programs run ./limits -nofile 1024 -idle 3000 -only '^idle'

.PHONY: disks
disks: ## fill the disk of a member, restart it and free space, on ext3, ext4, xfs, btrfs and tmpfs (needs root; skips what this machine lacks)
	go -C test/programs run ./disks

security: ## run govulncheck and gosec (downloads both); .ci/gosec.txt lists the reviewed findings
	.ci/security

SIM = go test ./test/simulator -run '^TestSeeds$$' -count=1 -v -timeout 0 -sim.start=$(START)

sim: ## simulate SEEDS (1000) clusters for one minute of simulated time each, from seed START (1)
	$(SIM) -sim.seeds=$(SEEDS) -sim.time=24h

FORMS ?= 1000

.PHONY: formation
shape: ## check that SEEDS (1000) simulated clusters return to their planned shape after outages, from seed START (1)
	go test ./test/simulator -run '^TestShape$$' -count=1 -timeout 0 -sim.start=$(START) -sim.seeds=$(SEEDS)

formation: ## simulate the formation of FORMS (1000) clusters of each kind, from seed START (1)
	go test ./test/simulator -run '^TestFormation$$' -count=1 -v -timeout 0 -sim.start=$(START) -form.seeds=$(FORMS)

sim-long: ## simulate clusters for HOURS (8) hours
	$(SIM) -sim.seeds=0 -sim.time=$(HOURS)h

kills: ## kill processes KILLS (1000) times under load, with seed SEED (1)
	go -C test/programs run ./faults -kinds leader,member,all -faults $(KILLS) -seed $(SEED)

powercut: ## cut the power of disks CUTS (100) times under load, with seed SEED (1); needs root
	go -C test/programs run ./faults -kinds power -faults $(CUTS) -seed $(SEED)

rolls: ## run ROLLS (50) rolling restarts and ROLLS leadership transfers with 1,000 requests per second, with seed SEED (1)
	go -C test/programs run ./faults -kinds roll -clients 20 -rate 50 -faults $(ROLLS) -seed $(SEED)
	go -C test/programs run ./faults -kinds move -clients 20 -rate 50 -faults $(ROLLS) -seed $(SEED)

.PHONY: services
services: ## test service discovery with faults, real DNS clients and proxies, and measure it, with seed SEED (1); needs root, iproute2 and Debian
	go -C test/programs run ./services -seed $(SEED)

.PHONY: templates consul
templates: ## send requests through nginx and HAProxy, which follow a service with concord template, and measure its delay; needs root, iproute2 and Debian
	go -C test/programs run ./services -parts templates,bench-template

consul: ## copy keys from a real Consul (installs it from conda-forge, which needs micromamba)
	go -C test/programs run ./consul

.PHONY: locks
locks: ## kill, suspend and disconnect processes that use locks for LOCKS_TIME (2m), with seed SEED (1); no two may hold a lock at the same time
	go -C test/programs run ./locks -duration $(LOCKS_TIME) -seed $(SEED)

.PHONY: sdk clients
sdk: ## check, test and install the libraries for Python and TypeScript, and run the short form of 'make clients' (needs Node.js 20)
	.ci/sdk

clients: ## run Go, Python, TypeScript and shell clients together during FAULTS (30) faults of members, with seed SEED (1)
	FAULTS=$(or $(FAULTS),30) SEED=$(SEED) .ci/sdk scenario

formations: ## form FORMATIONS (20) clusters of processes in network namespaces, lose a disk and change all addresses, with seed SEED (1); needs root and iproute2
	go -C test/programs run ./bootstrap -rounds $(FORMATIONS) -seed $(SEED)
	go -C test/programs run ./bootstrap -rounds $(FORMATIONS) -seed $(SEED) -processes 3 -expect 1

.PHONY: soak
soak: ## check that seven members in zones return to their planned shape after FAULTS (30) failures, with seed SEED (1); needs root, iproute2 and nftables
	go -C test/programs run ./soak -faults $(or $(FAULTS),30) -seed $(SEED)

silences: ## pause or disconnect the leader SILENCES (200) times under load, with seed SEED (1), and print the outages in election timeouts
	go -C test/programs run ./faults -kinds pause,cut -round 25 -faults $(SILENCES) -seed $(SEED)

.PHONY: discovery-netns
discovery-netns: ## test discovery between processes in network namespaces; needs root and iproute2
	go test -tags netns ./internal/cluster/discovery -run '^TestNetns' -count=1 -v

.PHONY: backups
backups: ## destroy a cluster and restore its scheduled backups, and test the credentials for S3; needs root and iproute2
	go test -tags netns ./internal/backup/destination -run '^TestNetns' -count=1 -v
	go test -tags netns ./test/backups -run 'TestDisaster|TestSharedDisk' -count=1 -v

WEED ?= $(CURDIR)/bin/seaweedfs/bin/weed
.PHONY: backups-seaweedfs
backups-seaweedfs: ## test scheduled backups with SeaweedFS, which micromamba installs unless WEED exists; needs root and iproute2
	test -x $(WEED) || micromamba create -y -p bin/seaweedfs -c conda-forge seaweedfs
	go test -tags netns ./test/backups -run TestSeaweedFS -count=1 -v -weed $(WEED)

.PHONY: bench-backups
bench-backups: ## measure puts, memory and a restore with scheduled backups; needs root, iproute2 and 6 GiB of memory
	go test -tags netns ./test/backups -run TestMeasure -count=1 -v -timeout 60m

.PHONY: browser
browser: ## test event streams with Chromium while the leader is killed (as root, it installs Chromium)
	go -C test/programs run ./browser

.PHONY: console console-bundle bench-console browser-tools
console: browser-tools ## test the web console in Chromium, with axe-core, nginx and killed members; SCREENSHOTS=DIR saves pictures (needs Node.js 20)
	node --test --test-concurrency=1 test/browser/*.test.js

bench-console: browser-tools ## measure the first view of the web console, a tree with KEYS (1000000) keys, and the CPU time of an open page
	KEYS=$(KEYS) node test/browser/measure.js

browser-tools: console-bundle
	$(MAKE) build
	command -v chromium >/dev/null && PATH="$$PATH:/usr/sbin" command -v nginx >/dev/null || apt-get install -y --no-install-recommends chromium nginx
	npm --prefix test/browser ci --no-audit --no-fund

console-bundle: ## bundle the web console after a change in internal/server/console/ui or tools/console (needs Node.js 20)
	npm --prefix tools/console ci --no-audit --no-fund
	npm --prefix tools/console run bundle

chaos-short: ## kill, pause and disconnect members 12 times, as .ci/run does
	.ci/run chaos

bench-embedded: ## compare Concord with hashicorp/raft and etcd in one process (downloads them)
	go -C test/bench run ./embedded $(BENCH)

bench-writer: ## compare one writer on one member with fdatasync of the same disk
	go -C test/bench run ./embedded -mode writer -rounds 40

bench-restart: build ## measure the restart time and the memory of a member with KEYS (1000000) keys after kill -9
	go -C test/bench run ./restart -binary "$(CURDIR)/bin/concord" -keys $(KEYS)

.PHONY: bench bench-client
bench: bench-release bench-client bench-peers bench-history bench-journal bench-locks bench-handover
bench: bench-config bench-embedded bench-restart ## measure the main figures of docs/contributing/benchmarks.md

bench-client: build ## compare Concord's Go client on Concord with etcd's client on etcd, with 1,000 goroutines
	for members in 1 3; do for store in concord-own-nohistory concord-own; do \
		go -C test/bench run ./network -concord "$(CURDIR)/bin/concord" -stores $$store,etcd -members $$members -conns $$members \
			-ops put,get -clients 1000 -keys 10000 -rounds 5 -duration 1s || exit 1; \
	done; done

# The last release. Further commits can follow after commas.
RELEASES ?= 0d2ee2be
.PHONY: bench-release
bench-release: NETWORK = -rounds 5
bench-release: ## compare the working tree with RELEASES (the last release) and with etcd, using etcd's benchmark tool (downloads etcd)
	go build -ldflags='-s -w' -o bin/concord-stripped ./cmd/concord
	go -C test/bench run ./network -concord "$(CURDIR)/bin/concord-stripped" -releases $(RELEASES) -duration 1s $(NETWORK)

PEERS ?= main
.PHONY: bench-peers
bench-peers: build ## compare the main operations with etcd in one table (PEERS=all: all operations; downloads etcd)
	go -C test/bench run ./network -concord "$(CURDIR)/bin/concord" -peers $(PEERS) -rounds 5 -duration 1s

NETWORK ?= -members 1 -clients 1,100,1000 -ops put,get -rounds 5

.PHONY: bench-network bench-watchers bench-leases bench-auth bench-telemetry
bench-network: build ## compare servers with etcd, with etcd's Go client (downloads etcd)
	go -C test/bench run ./network -concord "$(CURDIR)/bin/concord" $(NETWORK)

bench-auth: NETWORK = -ops put,get
bench-auth: build ## measure the cost of authentication in Concord and in etcd, in 20 pairs of runs
	go -C test/bench run ./network -concord "$(CURDIR)/bin/concord" -stores concord-auth,concord,concord-token -clients 100 -conns 10 -rounds 20 -duration 2s $(NETWORK)
	go -C test/bench run ./network -stores etcd-auth,etcd -clients 100 -conns 10 -rounds 20 -duration 2s $(NETWORK)

.PHONY: bench-history
bench-history: build ## measure the cost of history for small and large puts and for embedded stores
	for members in 1 3; do go -C test/bench run ./network -concord "$(CURDIR)/bin/concord" -stores concord,concord-nohistory \
		-ops put -members $$members -clients 100 -conns 10 -keys 10000 -rounds 10 -turns 2 -duration 1s || exit 1; done
	go -C test/bench run ./network -concord "$(CURDIR)/bin/concord" -stores concord,concord-nohistory -ops put -clients 10 -value 1048576 -keys 100 -duration 1s
	go -C test/bench run ./embedded -stores concord-history,concord -duration 2s

.PHONY: bench-journal
bench-journal: ## measure queries of a full journal, and an undo of 10,000 keys
	go test ./internal/journal -run '^$$' -bench . -benchtime 10x -v
	go test ./history -run '^$$' -bench Undo10000 -benchtime 3x

bench-telemetry: NETWORK = -ops put,get
bench-telemetry: build ## measure the cost of telemetry in 20 pairs of runs with and without it; takes 20 minutes on an idle machine
	for i in 1 2 3 4 5; do \
		go build -ldflags=-randlayout=$$i -o bin/with$$i ./cmd/concord && \
		test/bench/without-telemetry.sh bin/without$$i -ldflags=-randlayout=1$$i || exit 1; \
	done
	go -C test/bench run ./network -concord "$$(ls "$(CURDIR)"/bin/with? | paste -sd,)" -baseline "$$(ls "$(CURDIR)"/bin/without? | paste -sd,)" \
		-stores concord-observed,baseline -clients 100 -conns 100 -rounds 20 -turns 20 -fresh $(NETWORK)
	rm bin/with? bin/without?

bench-watchers: NETWORK = -rounds 5
bench-watchers: build ## measure puts with 100,000 watchers of keys and ranges, and with watchers that never read
	go -C test/bench run ./network -concord "$(CURDIR)/bin/concord" -ops watchers -clients 100 $(NETWORK)

.PHONY: bench-locks
bench-locks: NETWORK = -members 1 -clients 1,10,100,1000 -rounds 5 -duration 3s
bench-locks: build ## compare locks of package coord with etcd's package concurrency on etcd: lock and unlock, and many clients that wait for one lock
	go -C test/bench run ./network -concord "$(CURDIR)/bin/concord" -ops lock,lockqueue $(NETWORK)

.PHONY: bench-handover bench-config
bench-handover: build ## measure the time from the end of a lock holder, and from kill -9, until the next program runs
	go -C test/bench run ./commands -concord "$(CURDIR)/bin/concord" -ops handover

bench-config: build ## measure event streams, apply, load, levels, the CPU time of HTTP, and shared filters (needs ulimit -Hn 11000)
	go -C test/bench run ./commands -concord "$(CURDIR)/bin/concord" -ops streams,apply,load,level
	go test ./server -run '^$$' -bench HTTPCPU
	go test ./internal/keys/filter -run '^$$' -bench 'Match|SharedWatches'

bench-leases: NETWORK = -rounds 5
bench-leases: build ## measure puts with 100,000 leases that clients renew; with -members 3, also kill the leader
	go -C test/bench run ./network -concord "$(CURDIR)/bin/concord" -ops leases -clients 100 $(NETWORK)

.PHONY: compat-kubernetes compat-kube-apiserver compat-npm compat-python compat-coredns compat-patroni compat compat-differential compat-common compat-rights compat-etcdctl compat-clientv3 compat-coord compat-migrate compat-shim compat-gateway

compat: compat-differential compat-common compat-rights compat-etcdctl compat-clientv3 compat-coord compat-migrate compat-shim compat-gateway compat-npm compat-coredns ## run etcd's clients with Concord, and compare the responses of etcd and Concord (downloads etcd); see docs/reference/compatibility.md

compat-differential: ## compare the responses to OPERATIONS (60000) random operations with seed SEED, and all errors
	go -C test/compat test ./differential -count=1 -v -timeout 60m -args -operations $(OPERATIONS) -seed $(SEED)

.PHONY: openapi
openapi: ## validate requests and responses against api/openapi.yaml (downloads a validator)
	go -C test/compat/openapi test -count=1 .

compat-common: ## run the cases of etcd's API tests on etcd and on clusters of one and three members, with and without TLS
	go -C test/compat test ./commonapi -count=1 -timeout 60m

compat-rights: ## call every method and route with every kind of credentials, on etcd and on three members
	go -C test/compat test ./rights -count=1 -v -timeout 60m

compat-gateway: ## compare the JSON gateway, the HTTP pages, Lock and Election of etcd and Concord
	go -C test/compat test ./gateway -count=1 -v -timeout 15m

compat-prod: ## run etcdctl and curl with three members of concord serve --env prod, with TLS, certificates, passwords and tokens (needs curl)
	go -C test/compat test ./etcdctl -run '^TestProd$$' -count=1 -v -timeout 15m

compat-etcdctl: ## run etcdctl on etcd and on three members of concord dev, and the tests of compat-prod
	go -C test/compat test ./etcdctl -count=1 -timeout 20m

compat-clientv3: ## run etcd's Go client with its packages concurrency, leasing, mirror, namespace, naming and ordering
	go -C test/compat test ./clientv3 -count=1 -v -timeout 10m

compat-coord: ## check that package coord, etcd's package concurrency, its service Lock and etcdctl exclude each other, on etcd and Concord
	go -C test/compat test ./coord -count=1 -timeout 15m

compat-locks: ## use the same lock from concord lock, HTTP and etcd's Go client, while the leader is killed and a holder is suspended (needs flock)
	go -C test/compat test ./locks -count=1 -v -timeout 15m

compat-migrate: ## copy 100,000 keys from Concord to etcd with etcdutl, and from etcd to Concord with concord import
	go -C test/compat test ./migrate -count=1 -v -timeout 30m

compat-shim: ## run concord as a replacement of the program etcd, with etcd's flags, with and without TLS
	go -C test/compat test ./shim -count=1 -timeout 15m

compat-kubernetes: ## run the storage tests of k8s.io/apiserver on etcd and on clusters of one and three members (downloads both)
	go -C test/compat/kubernetes test . -count=1 -v -timeout 30m

FOREIGN = go -C test/compat test ./foreign -count=1 -v -timeout 30m -run

compat-npm: ## run the npm client etcd3 on etcd and on clusters of one and three members (needs npm and Node 20.14)
	$(FOREIGN) TestNpm

PYTHON_PACKAGES = python3-etcd3 python3-etcd3gw

compat-python: ## run Debian's python3-etcd3 and python3-etcd3gw on the same clusters (installs them with apt-get, which needs root)
	dpkg -s $(PYTHON_PACKAGES) >/dev/null 2>&1 || apt-get install -y --no-install-recommends $(PYTHON_PACKAGES)
	$(FOREIGN) TestPython

compat-coredns: ## run CoreDNS with its etcd plugin on the same clusters (downloads CoreDNS)
	$(FOREIGN) TestCoreDNS

compat-kube-apiserver: ## run kube-apiserver on the same clusters, and three kube-apiservers on one store, also with TLS (the first build takes long)
	$(FOREIGN) TestKubeAPI -timeout 90m

PATRONI_PACKAGES = patroni python3-psycopg2 postgresql procps

compat-patroni: ## run Debian's Patroni with three PostgreSQL servers on the same clusters (installs them with apt-get, which needs root)
	dpkg -s $(PATRONI_PACKAGES) >/dev/null 2>&1 || apt-get install -y --no-install-recommends $(PATRONI_PACKAGES)
	$(FOREIGN) TestPatroni

.PHONY: telemetry
telemetry: ## check and test the alert rules (installs Debian's prometheus, which needs root)
	command -v promtool >/dev/null || apt-get install -y --no-install-recommends prometheus
	promtool check rules deploy/prometheus/alerts.yaml
	promtool test rules deploy/prometheus/alerts_test.yaml
	go test ./internal/telemetry/metrics ./internal/telemetry/docgen -count=1

.PHONY: telemetry-faults
telemetry-faults: ## test whether alerts, /readyz, cluster status and top report the faults of real processes (needs root and Debian's prometheus)
	command -v prometheus >/dev/null || apt-get install -y --no-install-recommends prometheus
	go -C test/programs run ./alerts
	go -C test/programs run ./alerts -native -faults slow

.PHONY: compat-collector
compat-collector: ## send traces and metrics of three members to OpenTelemetry's Collector (the first build takes long)
	go -C test/compat test ./otlp -count=1 -v -timeout 30m

.PHONY: kubernetes
kubernetes: ## check the Helm chart, and run it in a simulation of Kubernetes with random failures and seed SEED (1); needs root and iproute2
	go -C test/kubernetes test -tags netns -count=1 -v -parallel 8 -timeout 60m -long -seed $(SEED)

.PHONY: packages packages-test
packages: ## create programs, deb and rpm packages, images, libraries and checksums in ./dist, for PLATFORMS (all)
	go -C tools build -o "$(CURDIR)/bin/packages" ./packages
	bin/packages $(if $(PLATFORMS),-platforms $(PLATFORMS))

packages-test: packages ## run the packages and the image on new Debian systems with systemd (needs root; debootstrap downloads Debian)
	apt-get install -y --no-install-recommends debootstrap
	.ci/packages --fresh

ci: ## run all checks for a change; takes 25 to 40 minutes on two CPU cores
	.ci/run
