### Benchmarks

bench-backups: ## measure puts, memory and a restore with scheduled backups; needs root, iproute2 and 6 GiB of memory
	go test -tags netns ./test/backups -run TestMeasure -count=1 -v -timeout 60m

bench-console: browser-tools ## measure the first view of the web console, a tree with KEYS (1000000) keys, and the CPU time of an open page
	KEYS=$(KEYS) node test/browser/measure.js

bench-services: ## compare DNS queries with CoreDNS, and measure the renewals of 50,000 instances; needs root, iproute2 and Debian
	go -C test/programs run ./services -parts bench-dns,bench-leases

bench-scale: build ## under load, restart, extend, back up and restore three members with KEYS (1000000) keys
	go -C test/bench run ./scale -binary "$(CURDIR)/bin/concord" -keys $(KEYS)

bench: bench-release bench-scale ## measure the main figures of docs/contributing/benchmarks.md

# The last release. Further commits can follow after commas.
RELEASES ?= f068fbe3
bench-release: NETWORK = -rounds 7
bench-release: ## compare the working tree with RELEASES (the last release) and with etcd, using etcd's benchmark tool (downloads etcd)
	go build -ldflags='-s -w' -o bin/concord-stripped ./cmd/concord
	go -C test/bench run ./network -concord "$(CURDIR)/bin/concord-stripped" -releases $(RELEASES) -duration 1s $(NETWORK)

SUSTAINED ?= 20m
bench-sustained: build ## compare three members with etcd at 1,000 puts per second with watches, for SUSTAINED (20m) each (downloads etcd)
	go -C test/bench run ./network -concord "$(CURDIR)/bin/concord" -sustained $(SUSTAINED)

bench-zookeeper: NETWORK = -rounds 5
bench-zookeeper: build ## compare the puts of three callers with ZooKeeper; needs the Debian packages zookeeper and default-jdk-headless
	go -C test/bench run ./network -concord "$(CURDIR)/bin/concord" -zookeeper -duration 3s $(NETWORK)

bench-catchup: build ## let a follower with a backlog of 1 GB catch up at 100 Mbit/s under load; needs root, iproute2 and 15 GB of disk
	go -C test/programs run ./slowlink -binary "$(CURDIR)/bin/concord"
