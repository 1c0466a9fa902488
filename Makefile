# test/README.md is the map of the tests. Variables set seeds and sizes, for example:
#
#   make campaign SUITE=sim SEEDS=5000 START=1000

include tools/make/common.mk

# LIST prints the rules of a file with their descriptions.
LIST = awk -F ':.*\#\# ' '/^[a-z0-9-]+:.*\#\# / { printf "  %-18s %s\n", $$1, $$2 }'

help: ## list these targets
	@$(LIST) Makefile

build: ## build the program as ./bin/concord
	go build -o bin/concord ./cmd/concord

test: ## run the quick tests
	go test -vet=off ./...

test-long: ## also run the long tests
	go test -tags long -timeout 30m ./...
	go -C test/programs test -count=1 ./...

race: ## run all tests except the simulator with the race detector
	RACE_PACKAGES=./... RACE_TAGS=long RACE_SKIP='^$$' .ci/run race commandrace

lint: ## check formatting, go vet, staticcheck and the rules of this project
	.ci/run fmt vet staticcheck
	go test -tags long ./test/lint

fuzz: ## run every fuzz test for FUZZ_TIME (2s)
	.ci/run fuzz

generate: proto ## write all generated files
	go generate ./...
	go -C test/kubernetes generate

proto: ## generate the Go code and descriptors from api/*.proto
	go -C tools generate ./protogen

console-bundle: ## bundle the web console after a change in internal/server/console/ui or tools/console (needs Node.js 26)
	npm --prefix tools/console ci --no-audit --no-fund
	npm --prefix tools/console run bundle

packages: ## create programs, deb and rpm packages, images, libraries and checksums in ./dist, for PLATFORMS (all)
	go -C tools build -o "$(CURDIR)/bin/packages" ./packages
	bin/packages $(if $(PLATFORMS),-platforms $(PLATFORMS))

ci: ## run the checks for a change
	.ci/run

nightly: ## run all other checks with new seeds, or only PARTS; SHORT=true shortens the campaigns, and MINUTES runs the next piece
	.ci/nightly $(PARTS)

REACH ?= false
search: START = 0
search: ## run whole members under random faults: SEEDS (1000) scenarios or TIME (1h), from seed START (a new one), with the names in WITH, without those in WITHOUT
	$(SEARCH) -search.start=$(START) -search.reach=$(REACH)

ROBUSTNESS = $(CURDIR)/bin/robustness
robustness: ## run the traffic, the faults and the validator of etcd's robustness tests on concord etcd, or only the tests RUN (needs unshare and iproute2)
	go build -o "$(ROBUSTNESS)/concord/etcd" ./cmd/concord
	go -C test/compat/etcd build -o "$(ROBUSTNESS)/etcd" go.etcd.io/etcd/server/v3
	go -C test/compat mod download go.etcd.io/etcd/tests/v3
	go -C test/compat test ./robustness -exec ./isolate -run '$(RUN)' -count=1 -timeout 60m -args \
		-bin-dir "$(ROBUSTNESS)/concord" -etcd "$(ROBUSTNESS)/etcd" \
		-cert-dir "$$(go -C test/compat list -m -f '{{.Dir}}' go.etcd.io/etcd/tests/v3)/fixtures"

incidents: build ## cause incidents, check the first finding of concord doctor, and follow its advice; needs root
	go build -o bin/fakeissuer ./test/harness/fakeissuer/serve
	go build -o bin/fakes3 ./test/harness/fakes3/serve
	CONCORD=bin/concord test/incidents/run

LAST_RELEASE = d6a10fdc
# Further commits can follow after commas.
RELEASES ?= $(LAST_RELEASE)
bench-release: NETWORK = -rounds 7
bench-release: ## compare the working tree with RELEASES (the last release) and with etcd, using etcd's benchmark tool (downloads etcd)
	go build -ldflags='-s -w' -o bin/concord-stripped ./cmd/concord
	go -C test/bench run ./network -concord "$(CURDIR)/bin/concord-stripped" -releases $(RELEASES) -duration 1s $(NETWORK)

campaign: ## run the simulation or the fault test SUITE; without SUITE, list the names
compat: ## run the comparison with etcd or the test with another program SUITE
check: ## run the check SUITE of one part, such as the console or the Helm chart
bench: ## run the benchmark SUITE

# The suites of each of these targets are the rules of its file in tools/make.
campaign compat check bench:
	@if ! grep -q '^$(SUITE):.*## ' tools/make/$@.mk; then \
		echo "make $@: SUITE is '$(SUITE)', but must be one of:"; \
		$(LIST) tools/make/$@.mk; \
		exit 2; \
	fi
	@$(MAKE) --no-print-directory -f tools/make/$@.mk $(SUITE)
