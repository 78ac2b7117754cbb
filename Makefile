# Entry point for building and testing; Meson and Ninja do the work. `make help` lists the targets,
# with the descriptions that follow "##" below.
#
# VARIANT selects the build: release (the default, in build/), edit (quick to compile, with the
# planted bugs, in build-edit/), debug (ASan and UBSan, in build-debug/) or tsan (ThreadSanitizer,
# in build-tsan/). CC and WERROR take effect at the first build of a variant. WERROR=true turns
# warnings into errors, as in CI. It is off by default, because a newer compiler may have new
# warnings.

VARIANT ?= release
BUILD_release = build
BUILD_edit    = build-edit
BUILD_debug   = build-debug
BUILD_tsan    = build-tsan
SETUP_release = --buildtype=release -Ddebug=true
SETUP_edit    = --buildtype=plain -Ddebug=false -Dc_args='-O1 -g1 -DSYNOD_MUTANTS' -Dcpp_args='-O1 -g1'
SETUP_debug   = --buildtype=debug -Db_sanitize=address,undefined -Db_lundef=false
SETUP_tsan    = --buildtype=debug -Db_sanitize=thread -Db_lundef=false
BUILD = $(BUILD_$(VARIANT))
ifeq ($(BUILD),)
$(error VARIANT is one of release, edit, debug, tsan)
endif

WERROR    ?= false
SYNOD      = $(BUILD)/synod
SEEDS     ?= 5000
# More options for bench/multi_key, such as --redis, --kvrocks and --earlier.
MULTI_KEY ?=
# An earlier build of synod, with which `make bench` compares this one.
BEFORE    ?=
SOAK_HOURS ?= 8
SOAK_MINUTES ?= 60
FUZZ_SECONDS ?= 60
PREFIX    ?= /usr/local
RUN       ?=
DEBIAN_ROOTS = $(BUILD)/debian/bookworm $(BUILD)/debian/trixie

.PHONY: backup-test feed-test console-test helm-test migrate-test verify verify-full
.PHONY: all program simulator run test test-default-layout quick compat apps sim soak soak-real upgrade-test \
    canary fuzz bench bench-backup bench-migrate bench-small bench-spark check format deb deb-test dist dist-test container-test \
    install clean deps help
all: $(BUILD)/build.ninja ## Build the programs and the tests (the default)
	@ninja -C $(BUILD)

deps: ## Install missing build dependencies with apt-get
	@tools/deps

$(BUILD)/build.ninja: | deps
	@tools/quiet "Configuring $(BUILD)/" \
	    meson setup $(BUILD) $(SETUP_$(VARIANT)) -Dwerror=$(WERROR) --prefix $(PREFIX)

program: $(BUILD)/build.ninja ## Build only the synod program
	@ninja -C $(BUILD) synod

# The demo skips Sidekiq and Dask if their packages cannot be installed.
run: $(BUILD)/build.ninja ## Build and run the demo; RUN=--help lists its options
	@tools/quiet "Building synod (the first build takes a few minutes)" \
	    ninja -C $(BUILD) synod synod-demo
	@tools/deps --demo || true
	@$(BUILD)/synod-demo $(RUN)

test: all ## Run the tests that every change must pass
	@tools/deps --test
	@tools/run-tests $(BUILD)

.PHONY: test-full
test-full: all ## Also run the largest explorations, more seeds, heavy scenarios and both I/O backends
	@tools/deps --test
	@tools/run-tests --full $(BUILD)

test-default-layout: all ## Run the client, application, large-value and job tests with one group
	@tools/deps --test
	@tools/run-tests $(BUILD) default-layout

.PHONY: threads-test
HOST_TESTS = $(patsubst tests/host/test_%.c,tests/host/test_host_%,$(wildcard tests/host/test_*.c))
threads-test: all ## Run the host tests under ThreadSanitizer, and the real-process tests, with I/O threads
	@tools/deps --test
	@$(MAKE) --no-print-directory VARIANT=tsan $(BUILD_tsan)/build.ninja
	ninja -C $(BUILD_tsan) $(HOST_TESTS)
	set -e; for test in $(HOST_TESTS); do SYNOD_TEST_IO_THREADS=4 $(BUILD_tsan)/$$test; done
	SYNOD_TEST_IO_THREADS=4 tools/run-tests $(BUILD) real

quick: all ## Run the unit tests, 20 simulator seeds and one real cluster
	@tools/deps --test
	@tools/run-tests --quick $(BUILD)

compat: $(BUILD)/build.ninja ## Compare the data commands with Redis 8.8 and Valkey 9.1
	@ninja -C $(BUILD) synod tests/redis/redis_drive
	@tools/deps --test
	@tools/compat $(BUILD)

apps: program ## Test libraries such as Sidekiq, BullMQ and LangGraph during a failover
	@tools/deps --apps
	/usr/bin/python3 tests/real/apps.py $(SYNOD) --long --node-modules $(BUILD)/tests/real/apps
	/usr/bin/python3 tests/real/sentinel.py $(SYNOD) --long --node-modules $(BUILD)/tests/real/npm
	/usr/bin/python3 tests/real/cache_and_queue.py $(SYNOD)
	/usr/bin/python3 tests/real/search_apps.py $(SYNOD) --node-modules $(BUILD)/tests/real/search-apps

console-test: program ## Test the web console in Chromium
	@tools/deps --console
	mkdir -p $(BUILD)/tests/console
	cp tests/console/* $(BUILD)/tests/console
	npm ci --prefix $(BUILD)/tests/console --no-audit --no-fund --ignore-scripts
	node $(BUILD)/tests/console/browser.js $(SYNOD)

helm-test: program $(BUILD)/kubernetes ## Test the Helm chart's life cycle (needs root and micromamba)
	@tools/deps --helm
	PATH="$$PATH:$(CURDIR)/$(BUILD)/kubernetes/bin" tests/real/helm.py $(SYNOD) --io epoll

$(BUILD)/kubernetes: | $(BUILD)/build.ninja
	micromamba create -y -q -p $(CURDIR)/$@ -c conda-forge \
	    kubernetes-helm=4.2.0 kubernetes-server=1.34.3 kubernetes-client=1.34.3 etcd=3.4.16

BACKUP_TEST = PATH="$$PATH:$(CURDIR)/$(BUILD)/s3-servers/bin" /usr/bin/python3
backup-test: program $(BUILD)/s3-servers ## Test backups against MinIO and SeaweedFS (needs micromamba)
	@ninja -C $(BUILD) tests/backup/test_object_store tests/backup/object_drive
	@tools/deps --test
	$(BACKUP_TEST) tests/real/object_stores.py $(SYNOD) --long --io epoll
	$(BACKUP_TEST) tests/real/encryption.py $(SYNOD) --long --only backups
	$(BACKUP_TEST) tests/real/backup_cli.py $(SYNOD) --long --io epoll
	$(BACKUP_TEST) tests/real/partial_restore.py $(SYNOD) --long
	$(BACKUP_TEST) tests/real/standby.py $(SYNOD) --only minio
	$(BACKUP_TEST) tests/real/restore_long.py $(SYNOD) --long --io epoll

$(BUILD)/s3-servers: | $(BUILD)/build.ninja
	micromamba create -y -q -p $(CURDIR)/$@ -c conda-forge \
	    minio-server=2025.01.20.14.49.07 seaweedfs=4.18

feed-test: program simulator ## Test change feeds in the simulator, and on real processes that fail
	@tools/deps --test
	$(BUILD)/synod-sim --mode feed --seeds 200 --require 'feed_*'
	/usr/bin/python3 tests/real/feeds.py $(SYNOD) --long
	/usr/bin/python3 tests/real/feed_tools.py $(SYNOD) --io epoll
	/usr/bin/python3 tests/real/feed_commands.py $(SYNOD) --io epoll

# Runs each tests/real/migrate*.py, also after one of them has failed.
migrate-test: program ## Test live migration from Redis 7.0 and 8.8, Valkey 9.1 and Kvrocks (needs micromamba)
	@tools/deps --test
	@tools/deps --apps
	set -e; SYNOD_REFERENCES=$$(tools/references); export SYNOD_REFERENCES; status=0; \
	SYNOD_KVROCKS=$$(tools/references --kvrocks); export SYNOD_KVROCKS; \
	for test in tests/real/migrate*.py; do \
	    /usr/bin/python3 $$test $(SYNOD) --long --io epoll \
	        --node-modules $(BUILD)/tests/real/apps || status=1; \
	done; exit $$status

# pip builds inside the folder that it installs, so it gets a copy.
.PHONY: spark-test
SPARK = $(abspath $(BUILD))/spark
spark-test: program $(BUILD)/spark ## Test the Python package with PySpark (needs micromamba)
	rm -rf $(SPARK)/package && cp -r python $(SPARK)/package
	$(SPARK)/bin/pip install -q --root-user-action ignore --no-index --no-deps \
	    --no-build-isolation --force-reinstall $(SPARK)/package
	$(SPARK)/bin/python tests/real/python_package.py $(SYNOD) --io epoll
	JAVA_HOME=$(SPARK)/lib/jvm $(SPARK)/bin/python tests/real/spark_source.py $(SYNOD) --io epoll

$(BUILD)/spark: | $(BUILD)/build.ninja
	micromamba create -y -q -p $(SPARK) -c conda-forge \
	    python=3.12 pyspark=4.1.2 openjdk=21 redis-py=7.4.0 dask-core pip setuptools

simulator: $(BUILD)/build.ninja ## Build only the simulator, synod-sim
	@ninja -C $(BUILD) synod-sim

sim: simulator ## Run SEEDS simulator seeds (default: 5000)
	$(BUILD)/synod-sim --seeds $(SEEDS)

soak: simulator ## Run the simulator for SOAK_HOURS hours (default: 8)
	$(BUILD)/synod-sim --soak-hours $(SOAK_HOURS)

soak-real: program ## Look for leaks in a real cluster for SOAK_MINUTES minutes (default: 60)
	/usr/bin/python3 tests/real/soak.py $(SYNOD) --minutes $(SOAK_MINUTES)

upgrade-test: program ## Test a rolling upgrade, from the program BEFORE if it is set
	tests/real/upgrade.py $(SYNOD) --long $(if $(BEFORE),--before $(BEFORE))

canary: deps ## Check that the tests detect each deliberately planted bug
	tools/canary

verify: ## Run new simulator seeds, sanitizers and some planted bugs; record it in tests/verified.tsv
	@tools/deps --test
	tools/verify

verify-full: ## Run all planted bugs, 2,000 seeds and the long targets; continues an interrupted run
	@tools/deps --test
	tools/verify --full

fuzz: all ## Run each fuzzer for FUZZ_SECONDS seconds (default: 60)
	tools/deps --test
	tools/fuzz $(FUZZ_SECONDS)

bench-small: program ## Check the disk and memory of --profile small with 1 GB of data and under overload
	bench/small.py $(SYNOD) --value-bytes 1000
	bench/small.py $(SYNOD) --value-bytes 100
	bench/small_overload.py $(SYNOD)

bench-backup: program ## Measure the cost of backup and encryption, and the speed of a restore
	bench/backup --synod $(SYNOD)

bench-migrate: program ## Measure the first copy of a live migration, and its lag under load
	tools/deps --test
	bench/migrate --synod $(SYNOD)

bench-spark: program $(BUILD)/spark ## Compare the CPU time of a job with PySpark (needs micromamba)
	JAVA_HOME=$(SPARK)/lib/jvm $(SPARK)/bin/python bench/spark --synod $(SYNOD)

bench: all ## Run the benchmarks, with comparisons to Redis, Valkey, Kvrocks and etcd (needs micromamba)
	tools/deps --test
	bench/peers --synod $(SYNOD)
	bench/scale --synod $(SYNOD) $(if $(BEFORE),--before $(BEFORE))
	bench/run --synod $(SYNOD)
	bench/ring --synod $(SYNOD)
	bench/jobs --synod $(SYNOD)
	bench/one_group --synod $(SYNOD)
	bench/pipeline_order --synod $(SYNOD)
	bench/search --synod $(SYNOD) $(if $(BEFORE),--before $(BEFORE))
	bench/multi_key --synod $(SYNOD) --node-modules $(BUILD)/tests/real/apps $(MULTI_KEY)

check: all ## Check formatting, source conventions and module layering
	tools/deps --test
	tools/format --check
	tools/tidy
	tools/purity $(BUILD)
	tools/layers $(BUILD)

format: ## Format the C sources with clang-format
	tools/format

deb: program ## Build the Debian package
	@tools/deps --deb
	tools/deb $(BUILD)

deb-test: deb ## Install the Debian package in three containers and test it (needs root)
	@tools/deps --deb-test
	tests/real/package.sh $(BUILD)/synod.deb

dist: deb ## Build the release tarball, the Debian package and their checksums in build/dist/
	@tools/deps --dist
	tools/dist $(BUILD)

dist-test: dist $(DEBIAN_ROOTS) ## Run the tarball on bare Debian 12 and 13 (needs root)
	@tools/deps --dist-test
	tests/real/tarball.sh $(BUILD)/dist $(DEBIAN_ROOTS)

container-test: dist $(BUILD)/debian/bookworm ## Build the image and run the Compose file (needs root)
	@tools/deps --container-test
	tests/real/container.py $(BUILD)/dist $(BUILD)/debian/bookworm

.PHONY: dist-arm64 arm64-test
ARM64 = build-arm64
dist-arm64: $(ARM64)/build.ninja ## Cross-compile the arm64 tarball into build-arm64/dist/
	@ninja -C $(ARM64) synod
	tools/dist $(ARM64) $(ARM64)/sysroot

arm64-test: program dist-arm64 $(ARM64)/machine ## Run the arm64 tarball in QEMU beside x86-64 nodes (needs root)
	@tools/deps --arm64-test
	tests/real/arm64.py $(SYNOD) --arm64 $(ARM64)

$(ARM64)/build.ninja: | deps
	@tools/deps --dist-arm64
	tools/sysroot $(ARM64)/sysroot $$(tools/deps --libraries)
	@printf "[constants]\nsysroot = '%s'\n" $(CURDIR)/$(ARM64)/sysroot >$(ARM64)/sysroot.ini
	@tools/quiet "Configuring $(ARM64)/" meson setup $(ARM64) --buildtype=release -Ddebug=false -Dwerror=$(WERROR) \
	    --cross-file $(ARM64)/sysroot.ini --cross-file tools/arm64.ini

$(ARM64)/machine:
	tools/sysroot $@ linux-image-cloud-arm64 busybox-static libc6

$(DEBIAN_ROOTS):
	@tools/deps --dist-test
	@tools/debian-root $@

install: all ## Install under PREFIX (default: /usr/local; set it at the first build)
	meson install -C $(BUILD) --no-rebuild

clean: ## Delete the build directory of VARIANT
	rm -rf $(BUILD)

help: ## Print this list
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "make %-20s %s\n", $$1, $$2 }' Makefile
