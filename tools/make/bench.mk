# Benchmarks: make bench SUITE=NAME

include tools/make/common.mk
include tools/make/browser.mk

KEYS ?= 1000000

scale: ## under load, restart, extend, back up and restore three members with KEYS (1000000) keys
	$(MAKE) build
	go -C test/bench run ./scale -binary "$(CURDIR)/bin/concord" -keys $(KEYS)

MACHINES ?= 200,2000
SLOWDOWN ?= 1
FLEET ?= $(if $(filter 1,$(SLOWDOWN)),-etcd build,-member-cores 2)
fleet: ## run fleets of MACHINES (200,2000) machines on three members and on etcd (downloads etcd); SLOWDOWN (1) slows all clocks, as root
	test $(SLOWDOWN) != 1 || $(MAKE) build
	go -C test/bench run ./fleet -binary "$(CURDIR)/bin/concord" -machines $(MACHINES) -slowdown $(SLOWDOWN) $(FLEET)

SUSTAINED ?= 20m
sustained: ## compare three members with etcd at 1,000 puts per second with watches, for SUSTAINED (20m) each (downloads etcd)
	$(MAKE) build
	go -C test/bench run ./network -concord "$(CURDIR)/bin/concord" -sustained $(SUSTAINED)

zookeeper: NETWORK = -rounds 5
zookeeper: ## compare the puts of three callers with ZooKeeper; needs the Debian packages zookeeper and default-jdk-headless
	$(MAKE) build
	go -C test/bench run ./network -concord "$(CURDIR)/bin/concord" -zookeeper -duration 3s $(NETWORK)

backup-cost: ## measure puts, memory and a restore with scheduled backups; needs root, iproute2 and 6 GiB of memory
	go test -tags netns ./test/backups -run TestMeasure -count=1 -v -timeout 60m

console-speed: browser-tools ## measure the first view of the web console, a tree with KEYS (1000000) keys, and the CPU time of an open page
	KEYS=$(KEYS) node test/browser/measure.js

service-speed: ## compare DNS queries with CoreDNS, and measure the renewals of 50,000 instances; needs root, iproute2 and Debian
	go -C test/programs run ./services -parts bench-dns,bench-leases
