# Definitions that the Makefile and the files of the suites share.

SEED ?= 1
SEEDS ?= 1000
START ?= 1
TIME ?= 1h

SEARCH = go test -tags smallbounds ./test/search -run '^TestSearch$$' -count=1 -v -timeout 0 -search.seeds=$(SEEDS) -search.time=$(TIME) \
	-search.with='$(WITH)' -search.without='$(WITHOUT)'

# No rule of the including file creates a file with its name.
.PHONY: $(shell sed -n 's/^\([a-z0-9-]*\):.*/\1/p' $(firstword $(MAKEFILE_LIST)))
