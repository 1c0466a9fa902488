### Main targets

.DEFAULT_GOAL := help

# Variables set seeds and sizes, for example: make sim SEEDS=5000 START=1000
SEEDS ?= 1000
START ?= 1
SEED  ?= 1
KILLS ?= 1000
CUTS  ?= 100
SILENCES ?= 200
ROLLS ?= 50
FORMATIONS ?= 20
DEPLOYMENTS ?= 20
LOCKS_TIME ?= 2m
HOURS ?= 8
OPERATIONS ?= 60000
KEYS  ?= 1000000

include $(sort $(wildcard tools/make/*.mk))

# No target is a file.
.PHONY: $(shell sed -n 's/^\([a-z0-9-]*\):.*/\1/p' $(MAKEFILE_LIST))

LIST = @awk -F ':.*\#\# ' 'FNR == 1 { print substr($$0, 5) } /^[a-z0-9-]+:.*\#\# / { printf "  make %-22s %s\n", $$1, $$2 }'

help:
	$(LIST) Makefile

build: ## build the program as ./bin/concord
	go build -o bin/concord ./cmd/concord

test: ## run the quick tests
	go test ./...

test-long: ## also run the long tests
	go test -tags long -timeout 30m ./...
	go -C test/programs test -count=1 ./...

race: ## run all tests except the simulator with the race detector
	RACE_TAGS=long RACE_SKIP='^$$' .ci/run race commandrace

lint: ## check formatting, go vet, staticcheck and the rules of this project
	.ci/run fmt vet staticcheck
	go test -tags long ./test/lint

fuzz: ## run every fuzz test for FUZZ_TIME (2s)
	.ci/run fuzz

generate: proto ## write all generated files
	go generate ./...
	go -C test/kubernetes generate

packages: ## create programs, deb and rpm packages, images, libraries and checksums in ./dist, for PLATFORMS (all)
	go -C tools build -o "$(CURDIR)/bin/packages" ./packages
	bin/packages $(if $(PLATFORMS),-platforms $(PLATFORMS))

ci: ## run all checks for a change
	.ci/run

nightly: ## run all other checks with new seeds, or only PARTS; SHORT=true shortens the campaigns
	.ci/nightly $(PARTS)

help-all: ## also list the failure tests, the comparisons with etcd and the benchmarks
	$(LIST) $(MAKEFILE_LIST)
