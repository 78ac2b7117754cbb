# The front door: `make` builds, `make run` shows it at work, `make help` lists the rest. Meson and Ninja do the work.
#   VARIANT=release (default: build/), debug (ASan and UBSan: build-debug/), tsan (build-tsan/);  CC=clang is honoured too.
#   WERROR=true, at the first build of a variant: warnings are errors, as for CI. Not for users: their compiler may be newer than ours.

VARIANT ?= release
BUILD_release = build
BUILD_debug   = build-debug
BUILD_tsan    = build-tsan
SETUP_release = --buildtype=release -Ddebug=true
SETUP_debug   = --buildtype=debug -Db_sanitize=address,undefined -Db_lundef=false
SETUP_tsan    = --buildtype=debug -Db_sanitize=thread -Db_lundef=false
BUILD = $(BUILD_$(VARIANT))
ifeq ($(BUILD),)
$(error VARIANT is one of release, debug, tsan)
endif

WERROR    ?= false
SYNOD      = $(BUILD)/synod
SEEDS     ?= 5000
SOAK_HOURS ?= 8
SOAK_MINUTES ?= 60
FUZZ_SECONDS ?= 60
PREFIX    ?= /usr/local
RUN       ?=

.PHONY: all program simulator run test quick apps sim soak soak-real upgrade-test canary fuzz bench check format deb deb-test install clean deps help
all: $(BUILD)/build.ninja
	@ninja -C $(BUILD)

deps:
	@tools/deps

$(BUILD)/build.ninja: | deps
	meson setup $(BUILD) $(SETUP_$(VARIANT)) -Dwerror=$(WERROR) --prefix $(PREFIX)

# The program alone: no tests.
program: $(BUILD)/build.ninja
	@ninja -C $(BUILD) synod

run: program
	@tools/deps --demo || true   # the demo leaves out what is not there
	@ninja -C $(BUILD) synod-demo
	$(BUILD)/synod-demo $(RUN)

test: all
	@tools/deps --test
	@tools/run-tests $(BUILD)

quick: all
	@tools/deps --test
	@tools/run-tests --quick $(BUILD)

apps: program
	@tools/deps --apps
	/usr/bin/python3 tests/real/apps.py $(SYNOD) --long --node-modules $(BUILD)/tests/real/apps

simulator: $(BUILD)/build.ninja
	@ninja -C $(BUILD) synod-sim

sim: simulator
	$(BUILD)/synod-sim --seeds $(SEEDS)

soak: simulator
	$(BUILD)/synod-sim --soak-hours $(SOAK_HOURS)

soak-real: program
	/usr/bin/python3 tests/real/soak.py $(SYNOD) --minutes $(SOAK_MINUTES)

# Builds each version in tests/previous_version/commit from this repository's history, and upgrades from it.
upgrade-test: program
	set -e; for commit in $$(cut -c1-12 tests/previous_version/commit); do \
	    before=build/before-$$commit; \
	    test -d $$before || git archive --prefix=$$before/ $$commit | tar -x; \
	    $(MAKE) -C $$before program VARIANT=release; \
	    tests/real/upgrade.py $(SYNOD) --before $$before/build/synod; \
	done

canary: all
	tools/canary

fuzz: all
	tools/deps --test
	tools/fuzz $(FUZZ_SECONDS)

bench: all
	tools/deps --test
	bench/run --synod $(SYNOD)
	bench/ring --synod $(SYNOD)
	bench/jobs --synod $(SYNOD)

check: all
	tools/deps --test
	tools/format --check
	tools/tidy
	tools/purity $(BUILD)
	tools/layers $(BUILD)

format:
	tools/format

deb: program
	@tools/deps --deb
	tools/deb $(BUILD)

deb-test: deb
	@tools/deps --deb-test
	tests/real/package.sh $(BUILD)/synod.deb

install: all
	meson install -C $(BUILD) --no-rebuild

clean:
	rm -rf $(BUILD)

help:
	@sed -n '/^[a-z]*:/s/:.*//p' Makefile | sort -u | tr '\n' ' '; echo
