# Simulations, and faults of real processes: make campaign SUITE=NAME

include tools/make/common.mk

SIM = go test ./test/simulator -run '^TestSeeds$$' -count=1 -v -timeout 0 -sim.start=$(START)

sim: ## simulate SEEDS (1000) clusters for one minute of simulated time each, from seed START (1)
	$(SIM) -sim.seeds=$(SEEDS) -sim.time=24h

HOURS ?= 8
sim-long: ## simulate clusters for HOURS (8) hours
	$(SIM) -sim.seeds=1000000000 -sim.time=$(HOURS)h

lasting: ## check progress, the status and planned changes in SEEDS (1000) simulated clusters whose failures never end
	go test ./test/simulator -run '^TestLasting$$' -count=1 -timeout 0 -sim.start=$(START) -sim.seeds=$(SEEDS)

shape: ## check that SEEDS (1000) simulated clusters return to their planned shape after outages, from seed START (1)
	go test ./test/simulator -run '^TestShape$$' -count=1 -timeout 0 -sim.start=$(START) -sim.seeds=$(SEEDS)

FORMS ?= 1000
formation: ## simulate the formation of FORMS (1000) clusters of each kind, from seed START (1)
	go test ./test/simulator -run '^TestFormation$$' -count=1 -v -timeout 0 -sim.start=$(START) -form.seeds=$(FORMS)

search-repeat: ## repeat the scenario SEED of 'make search' until it fails, at most SEEDS (1000) times or for TIME (1h)
	$(SEARCH) -search.start=$(SEED) -search.repeat

search-coverage: START = 1
search-coverage: ## like 'make search' from seed START (1), and print the share of the statements of replica, storage and member that it has run
	mkdir -p bin
	$(SEARCH) -search.start=$(START) -coverprofile=bin/search.cover -coverpkg=./internal/replica/...,./internal/storage/...,./internal/member/...
	awk 'NR > 1 { split($$1, path, "/"); all[path[5]] += $$2; if ($$3 > 0) run[path[5]] += $$2 } \
		END { for (p in all) printf "%-8s %5.1f %% of %d statements\n", p, 100 * run[p] / all[p], all[p] }' bin/search.cover | sort

REMOVALS ?= .
search-removals: ## remove the corrections of known faults one at a time, and print how many scenarios find each; REMOVALS selects some
	go test -tags long ./test/search -run '^TestRemovals$$' -count=1 -v -timeout 0 -search.removals='$(REMOVALS)' \
		-search.start=$(START) -search.seeds=$(SEEDS) -search.time=$(TIME) -search.with='$(WITH)' -search.without='$(WITHOUT)'

MUTANTS ?= 300
mutation: ## give MUTANTS (300) conditions of the core a fixed value, with seed SEED (1), and fail if the tests notice too few; continues bin/mutants.txt
	go -C tools build -o "$(CURDIR)/bin/mutate" ./mutate
	bin/mutate -n $(MUTANTS) -seed $(SEED) -rate 0.76 \
		-wider 'internal/replica/core internal/replica test/simulator internal/member internal/backup server' \
		internal/replica internal/replica/core internal/replica/detector internal/storage/wal internal/storage/start internal/state/machine

SCENARIOS ?= defaults hourly etcd
AGING_HOURS ?= 24
HEARTBEAT ?= 0
aging: ## run three members for AGING_HOURS (24) virtual hours with each of the SCENARIOS (defaults hourly etcd)
	for scenario in $(SCENARIOS); do \
		go test -tags long ./test/aging -run '^TestAging$$' -count=1 -v -timeout 0 \
			-aging.scenario=$$scenario -aging.hours=$(AGING_HOURS) -aging.heartbeat=$(HEARTBEAT) -aging.seed=$(SEED) || exit; \
	done

crashpoints: ## inject every crash and error at every call of the file system, and start the member; the long tests inject one at each call
	go test -tags long ./internal/member ./internal/backup -run 'CrashPoints|Interrupted|RecoveryIsAtomic' -count=1 -v -timeout 60m -crashpoints.all

KILLS ?= 1000
kills: ## kill processes KILLS (1000) times under load, with seed SEED (1)
	go -C test/programs run ./faults -kinds leader,member,all -faults $(KILLS) -seed $(SEED)

CUTS ?= 100
powercut: ## cut the power of disks CUTS (100) times under load, with seed SEED (1); needs root
	go -C test/programs run ./faults -kinds power -faults $(CUTS) -seed $(SEED)

ROLLS ?= 50
rolls: ## run ROLLS (50) rolling restarts and ROLLS leadership transfers with 1,000 requests per second, with seed SEED (1)
	go -C test/programs run ./faults -kinds roll -clients 20 -rate 50 -faults $(ROLLS) -seed $(SEED)
	go -C test/programs run ./faults -kinds move -clients 20 -rate 50 -faults $(ROLLS) -seed $(SEED)

SILENCES ?= 200
silences: ## pause or disconnect the leader SILENCES (200) times under load, with seed SEED (1), and print the outages in election timeouts
	go -C test/programs run ./faults -kinds pause,cut -round 25 -faults $(SILENCES) -seed $(SEED)

LOCKS_TIME ?= 2m
locks: ## kill, suspend and disconnect processes that use locks for LOCKS_TIME (2m), with seed SEED (1); no two may hold a lock at the same time
	go -C test/programs run ./locks -duration $(LOCKS_TIME) -seed $(SEED)

clients: ## run the table of failures with Go, Python, TypeScript and shell clients, and then all of them together during FAULTS (30) faults of members, with seed SEED (1)
	command -v ip >/dev/null && command -v nft >/dev/null || apt-get install -y --no-install-recommends iproute2 nftables
	FAULTS=$(or $(FAULTS),30) SEED=$(SEED) .ci/sdk scenario

DEPLOYMENTS ?= 20
deployments: ## under load, replace three copies of an embedding program DEPLOYMENTS (20) times one by one and as often all at once, and scale it 10 times from one copy to five and back
	go test -tags long ./examples/cluster -run 'TestDeployments|TestScaling' -count=1 -v -timeout 1h -deployments $(DEPLOYMENTS) -rounds 10 -election-timeout 1s

rotation: ## change the cluster secret of three members twice while clients write; no write may fail
	go test -tags long ./cmd/concord -run '^TestRotation$$' -count=1 -v -timeout 30m

upgrade: ## upgrade clusters of the last release member by member while clients write, and stopped clusters of 0.1.0 and 0.7.0
	go -C test/programs run ./upgrade -release $$(sed -n 's/^LAST_RELEASE = //p' Makefile) -earlier 97e1580,8b62ebde

FORMATIONS ?= 20
bootstrap: ## form FORMATIONS (20) clusters of processes in network namespaces, lose a disk and change all addresses, with seed SEED (1); needs root and iproute2
	go -C test/programs run ./bootstrap -rounds $(FORMATIONS) -seed $(SEED)
	go -C test/programs run ./bootstrap -rounds $(FORMATIONS) -seed $(SEED) -processes 3 -expect 1

discovery-netns: ## test discovery between processes in network namespaces; needs root and iproute2
	go test -tags netns ./internal/cluster/discovery -run '^TestNetns' -count=1 -v

soak: ## check that seven members in zones return to their planned shape after FAULTS (30) failures, with seed SEED (1); needs root, iproute2 and nftables
	go -C test/programs run ./soak -faults $(or $(FAULTS),30) -seed $(SEED)

slowlink: ## let a follower with a backlog of 1 GB catch up at 100 Mbit/s under load; needs root, iproute2 and 15 GB of disk
	$(MAKE) build
	go -C test/programs run ./slowlink -binary "$(CURDIR)/bin/concord"

clocks: ## test reads by time, backups and offboarding while the clock of a leader, a follower or a client is wrong
	go test -tags netns ./test/clocks -count=1 -v -timeout 30m

backups: ## destroy a cluster and restore its scheduled backups, and test the credentials for S3; needs root and iproute2
	go test -tags netns ./internal/backup/destination -run '^TestNetns' -count=1 -v
	go test -tags netns ./test/backups -run 'TestDisaster|TestSharedDisk' -count=1 -v

WEED ?= $(CURDIR)/bin/seaweedfs/bin/weed
backups-seaweedfs: ## test scheduled backups with SeaweedFS, which micromamba installs unless WEED exists; needs root and iproute2
	test -x $(WEED) || micromamba create -y -p bin/seaweedfs -c conda-forge seaweedfs
	go test -tags netns ./test/backups -run TestSeaweedFS -count=1 -v -weed $(WEED)

services: ## test service discovery with faults, real DNS clients and proxies, with seed SEED (1); needs root, iproute2 and Debian
	go -C test/programs run ./services -seed $(SEED)

templates: ## send requests through nginx and HAProxy, which follow a service with concord template, also during restarts in turn, and measure its delay; needs root, iproute2 and Debian
	go -C test/programs run ./services -parts templates,rollout,bench-template

limits: ## test a member with clients that use many connections, watches, large results and costly requests (needs ulimit -n 20000)
	go -C test/programs run ./limits -only '^(idle|watches that|slow|incomplete|end)'
	go -C test/programs run ./limits -memory-limit 256MiB -only 'large|leases|one stream|unread'
	go -C test/programs run ./limits -nofile 1024 -idle 3000 -only '^idle'
	go -C test/programs test ./costly -count=1 -timeout 2h -all -seed $(SEED)
	go test -tags netns -p 1 ./server ./internal/cli -run '^TestCostlyNumber' -count=1 -v -timeout 1h

ETCD ?= $(CURDIR)/bin/etcd
crowds: ## serve crowds of correct clients over each protocol, overload a member, and print the same figures for etcd; RUN selects tests, and FULL=false the short form
	test -x $(ETCD) || go -C test/compat/etcd build -o $(ETCD) go.etcd.io/etcd/server/v3
	go test -tags long,netns ./test/crowds -run '$(RUN)' -count=1 -v -timeout 2h -full=$(or $(FULL),true) -etcd $(ETCD)

disks: ## fill the disk of a member, restart it and free space, on ext3, ext4, xfs, btrfs and tmpfs (needs root; skips what this machine lacks)
	go -C test/programs run ./disks

memory: ## fill members in cgroups of 1 GiB with small and with large values; none may be killed; needs root
	$(MAKE) build
	for size in 64 200000; do go -C test/programs run ./memory -binary "$(CURDIR)/bin/concord" -value $$size || exit; done

telemetry-faults: ## test whether alerts, /readyz, cluster status and top report the faults of real processes (needs root and Debian's prometheus)
	command -v prometheus >/dev/null || apt-get install -y --no-install-recommends prometheus
	go -C test/programs run ./alerts
	go -C test/programs run ./alerts -native -faults slow
