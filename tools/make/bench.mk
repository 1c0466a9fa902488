### Benchmarks

bench-backups: ## measure puts, memory and a restore with scheduled backups; needs root, iproute2 and 6 GiB of memory
	go test -tags netns ./test/backups -run TestMeasure -count=1 -v -timeout 60m

bench-console: browser-tools ## measure the first view of the web console, a tree with KEYS (1000000) keys, and the CPU time of an open page
	KEYS=$(KEYS) node test/browser/measure.js

bench-embedded: ## compare Concord with hashicorp/raft and etcd in one process (downloads them)
	go -C test/bench run ./embedded $(BENCH)

bench-writer: ## compare one writer on one member with fdatasync of the same disk
	go -C test/bench run ./embedded -mode writer -rounds 40

bench-scale: build ## under load, restart, extend, back up and restore three members with KEYS (1000000) keys
	go -C test/bench run ./scale -binary "$(CURDIR)/bin/concord" -keys $(KEYS)

bench: bench-release bench-client bench-peers bench-history bench-journal bench-locks bench-handover
bench: bench-config bench-embedded bench-scale ## measure the main figures of docs/contributing/benchmarks.md

bench-client: build ## compare Concord's Go client on Concord with etcd's client on etcd, with 1,000 goroutines
	for members in 1 3; do for store in concord-own-nohistory concord-own; do \
		go -C test/bench run ./network -concord "$(CURDIR)/bin/concord" -stores $$store,etcd -members $$members -conns $$members \
			-ops put,get -clients 1000 -keys 10000 -rounds 5 -duration 1s || exit 1; \
	done; done

# The last release. Further commits can follow after commas.
RELEASES ?= bdbc6257
bench-release: NETWORK = -rounds 7
bench-release: ## compare the working tree with RELEASES (the last release) and with etcd, using etcd's benchmark tool (downloads etcd)
	go build -ldflags='-s -w' -o bin/concord-stripped ./cmd/concord
	go -C test/bench run ./network -concord "$(CURDIR)/bin/concord-stripped" -releases $(RELEASES) -duration 1s $(NETWORK)

bench-zookeeper: build ## compare the puts of three callers with ZooKeeper; needs the Debian packages zookeeper and default-jdk-headless
	CONCORD=bin/concord test/bench/zookeeper/run

PEERS ?= main
bench-peers: build ## compare the main operations with etcd in one table (PEERS=all: all operations; downloads etcd)
	go -C test/bench run ./network -concord "$(CURDIR)/bin/concord" -peers $(PEERS) -rounds 5 -duration 1s

NETWORK ?= -members 1 -clients 1,100,1000 -ops put,get -rounds 5

bench-network: build ## compare servers with etcd, with etcd's Go client (downloads etcd)
	go -C test/bench run ./network -concord "$(CURDIR)/bin/concord" $(NETWORK)

bench-auth: NETWORK = -ops put,get
bench-auth: build ## measure the cost of authentication in Concord and in etcd, in 20 pairs of runs
	go -C test/bench run ./network -concord "$(CURDIR)/bin/concord" -stores concord-auth,concord,concord-token -clients 100 -conns 10 -rounds 20 -duration 2s $(NETWORK)
	go -C test/bench run ./network -stores etcd-auth,etcd -clients 100 -conns 10 -rounds 20 -duration 2s $(NETWORK)

bench-history: build ## measure the cost of history for small and large puts and for embedded stores
	for members in 1 3; do go -C test/bench run ./network -concord "$(CURDIR)/bin/concord" -stores concord,concord-nohistory \
		-ops put -members $$members -clients 100 -conns 10 -keys 10000 -rounds 10 -turns 2 -duration 1s || exit 1; done
	go -C test/bench run ./network -concord "$(CURDIR)/bin/concord" -stores concord,concord-nohistory -ops put -clients 10 -value 1048576 -keys 100 -duration 1s
	go -C test/bench run ./embedded -stores concord-history,concord -duration 2s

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

bench-locks: NETWORK = -members 1 -clients 1,10,100,1000 -rounds 5 -duration 3s
bench-locks: build ## compare locks of package coord with etcd's package concurrency on etcd: lock and unlock, and many clients that wait for one lock
	go -C test/bench run ./network -concord "$(CURDIR)/bin/concord" -ops lock,lockqueue $(NETWORK)

bench-handover: build ## measure the time from the end of a lock holder, and from kill -9, until the next program runs
	go -C test/bench run ./commands -concord "$(CURDIR)/bin/concord" -ops handover

bench-config: build ## measure event streams, apply, load, levels, the CPU time of HTTP, and shared filters (needs ulimit -Hn 11000)
	go -C test/bench run ./commands -concord "$(CURDIR)/bin/concord" -ops streams,apply,load,level
	go test ./server -run '^$$' -bench HTTPCPU
	go test ./internal/keys/filter -run '^$$' -bench 'Match|SharedWatches'

bench-leases: NETWORK = -rounds 5
bench-leases: build ## measure puts with 100,000 leases that clients renew; with -members 3, also kill the leader
	go -C test/bench run ./network -concord "$(CURDIR)/bin/concord" -ops leases -clients 100 $(NETWORK)

bench-catchup: build ## let a follower with a backlog of 1 GB catch up at 100 Mbit/s under load; needs root, iproute2 and 15 GB of disk
	go -C test/programs run ./catchup -binary "$(CURDIR)/bin/concord"
