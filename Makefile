# Entry point for building and testing; Meson and Ninja do the work. `make help` lists the targets,
# with the descriptions that follow "##" below.
#
# VARIANT selects the build: release (in build/), test (quick to compile, in build-test/), debug (ASan
# and UBSan, in build-debug/), tsan (ThreadSanitizer, in build-tsan/) or coverage (for tools/coverage,
# in build-coverage/). The default is release, except for test, ci and check. CC and WERROR take
# effect at the first build of a variant. WERROR=true turns warnings into errors, as in CI. It is off
# by default, because a newer compiler may have new warnings.

VARIANT ?= release
TESTED = $(if $(filter file,$(origin VARIANT)),test,$(VARIANT))
BUILD_release = build
BUILD_test    = build-test
BUILD_debug   = build-debug
BUILD_tsan    = build-tsan
BUILD_coverage = build-coverage
SETUP_release = --buildtype=release -Ddebug=true
SETUP_test    = --buildtype=plain -Ddebug=false -Dc_args='-Og -g1' -Dcpp_args='-Og -g1'
SETUP_debug   = $(SETUP_test) -Db_sanitize=address,undefined -Db_lundef=false
SETUP_tsan    = --buildtype=debug -Db_sanitize=thread -Db_lundef=false
SETUP_coverage = --buildtype=plain -Ddebug=false --native-file tools/clang.ini \
    $(foreach option,c cpp,-D$(option)_args='$(COUNTERS)' -D$(option)_link_args=-fprofile-instr-generate)
# Each process (%p) maps its counters into a file (%c), so they survive SIGKILL and need no system
# call in a sandbox. The path is compiled in, because job workers have no environment.
COUNTERS = -O1 -fcoverage-mapping -mllvm -runtime-counter-relocation \
    -fprofile-instr-generate=$(CURDIR)/$(BUILD_coverage)/counts/%p-%m%c.profraw
BUILD = $(BUILD_$(VARIANT))
ifeq ($(BUILD),)
$(error VARIANT is one of release, test, debug, tsan, coverage)
endif

WERROR ?= false
SYNOD   = $(BUILD)/synod
SUITE  ?= default
# An earlier build of synod, for the benchmarks and the test of upgrades.
BEFORE ?=
PREFIX ?= /usr/local
RUN    ?=
ONLY   ?=
JOB    ?=
VERIFY ?=
PACKAGE = build-package
ARM64   = build-arm64
# The recipes find the Python of the tests and its libraries, once tools/deps has installed them.
export PATH := $(CURDIR)/build-venv/bin:$(PATH)

.PHONY: all deps program simulator run test ci verify check format bench deb dist dist-arm64 \
    install clean help
all: $(BUILD)/build.ninja ## Build the programs and the tests (the default)
	@ninja -C $(BUILD)

deps:
	@tools/deps

$(BUILD)/build.ninja: | deps
	@tools/quiet "Configuring $(BUILD)/" \
	    meson setup $(BUILD) $(SETUP_$(VARIANT)) -Dwerror=$(WERROR) --prefix $(PREFIX)

program: $(BUILD)/build.ninja ## Build only the synod program
	@ninja -C $(BUILD) synod

simulator: $(BUILD)/build.ninja ## Build only the simulator, synod-sim
	@ninja -C $(BUILD) synod-sim

# The demo skips redis-cli, Sidekiq and Dask if their packages cannot be installed.
run: $(BUILD)/build.ninja ## Build and run the demo; RUN=--help lists its options
	@tools/quiet "Building synod (the first build takes a few minutes)" \
	    ninja -C $(BUILD) synod
	@tools/deps --demo || true
	@tools/python examples/demo/demo.py --synod $(SYNOD) $(RUN)

# The tests' packages come first, because the build looks for some of them.
define run_tests
	@$(MAKE) -s VARIANT=$(TESTED) $(BUILD_$(TESTED))/build.ninja
	@tools/run-tests $(BUILD_$(TESTED)) --level $(1) --only '$(2)' $(RUN_TESTS)
endef

test: ## Run the quick tests in about 5 minutes, or those that ONLY=TAG,... selects
ifeq ($(JOB),)
	@tools/deps $(if $(ONLY),--ci,--test)
	$(call run_tests,test,$(ONLY))
else
	@tools/deps --ci
	@$(MAKE) --no-print-directory job-$(JOB)
endif

ci: ## Run the tests of CI in about 12 minutes
	@tools/deps --ci
	@tools/quiet "Building everything" $(MAKE) VARIANT=$(TESTED) all
	$(call run_tests,ci,$(ONLY))

verify: ## Run all tests on release and sanitized builds of the last commit, in about an hour
	@tools/deps --ci
	tools/verify $(VERIFY)

check: ## Check formatting, source conventions, layering and documents
	@tools/deps --ci
	$(call run_tests,ci,check)

format: ## Format the C sources with clang-format
	tools/format

bench: bench-$(SUITE) ## Run the main benchmarks, or another SUITE

# The release files contain the program of `make program`, which `make verify` tests.
deb: ## Build the Debian package, build-package/synod.deb
	@tools/deps --deb
	@$(MAKE) --no-print-directory VARIANT=release program
	tools/deb $(BUILD_release) $(PACKAGE)

dist: deb ## Build the release tarball, the Debian package and their checksums in build-package/dist/
	@tools/deps --dist
	tools/dist $(BUILD_release) $(PACKAGE)

dist-arm64: program $(ARM64)/build.ninja ## Cross-compile the arm64 tarball into build-arm64/dist/
	@ninja -C $(ARM64) synod
	tools/dist $(ARM64) $(ARM64) $(ARM64)/sysroot

$(ARM64)/build.ninja: | deps
	@tools/deps --dist-arm64
	tools/sysroot $(ARM64)/sysroot g++ $$(tools/deps --libraries)
	@printf "[constants]\nsysroot = '%s'\n" $(CURDIR)/$(ARM64)/sysroot >$(ARM64)/sysroot.ini
	@tools/quiet "Configuring $(ARM64)/" meson setup $(ARM64) --buildtype=release -Ddebug=false -Dwerror=$(WERROR) \
	    --cross-file $(ARM64)/sysroot.ini --cross-file tools/arm64.ini

install: all ## Install under PREFIX (default: /usr/local; set it at the first build)
	meson install -C $(BUILD) --no-rebuild

clean: ## Delete the build directory of VARIANT
	rm -rf $(BUILD)

help: ## Print this list
	@awk -F ':.*## ' '/^[a-z0-9-]+:.*## / { sub(/^job-/, "test JOB=", $$1); sub(/^bench-/, "bench SUITE=", $$1); \
	    printf "make %-26s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

include tests/jobs.mk bench/suites.mk
