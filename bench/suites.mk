# The suites of `make bench SUITE=name`, for the Makefile. Each is a target bench-NAME.

# More options for bench/multi_key, such as --redis, --kvrocks and --earlier.
MULTI_KEY ?=

bench-default: all ## Run the benchmarks, with comparisons to Redis, Valkey, Kvrocks and etcd (needs micromamba)
	tools/deps --ci
	bench/applications --synod $(SYNOD)
	bench/peers --synod $(SYNOD)
	bench/scale --synod $(SYNOD) $(if $(BEFORE),--before $(BEFORE))
	bench/run --synod $(SYNOD)
	bench/ring --synod $(SYNOD)
	bench/jobs --synod $(SYNOD)
	bench/one_group --synod $(SYNOD)
	bench/tail --synod $(SYNOD) $(if $(BEFORE),--before $(BEFORE))
	bench/pipeline_order --synod $(SYNOD)
	bench/growth --synod $(SYNOD)
	bench/repair $(SYNOD)
	bench/search --synod $(SYNOD) $(if $(BEFORE),--before $(BEFORE))
	bench/text_search --synod $(SYNOD) $(if $(BEFORE),--before $(BEFORE))
	$(if $(BEFORE),bench/small_collections --synod $(SYNOD) --before $(BEFORE))
	bench/multi_key --synod $(SYNOD) --node-modules $(BUILD)/tests/real/apps $(MULTI_KEY)

bench-small: program ## Check the disk and memory of --profile small with 1 GB of data and under overload
	bench/small.py $(SYNOD) --value-bytes 1000
	bench/small.py $(SYNOD) --value-bytes 100
	bench/small_overload.py $(SYNOD)

bench-backup: program ## Measure the cost of backup and encryption, and the speed of a restore
	bench/backup --synod $(SYNOD)

bench-migrate: program ## Measure the first copy of a live migration, and its lag under load
	tools/deps --ci
	bench/migrate --synod $(SYNOD)

bench-juicefs: program $(BUILD)/juicefs $(BUILD)/metadata-servers ## Compare JuiceFS on synod, Redis, etcd and PostgreSQL (needs root and micromamba)
	PATH="$(abspath $(BUILD))/metadata-servers/bin:$(abspath $(BUILD))/juicefs/bin:$$PATH" \
	    bench/juicefs --synod $(SYNOD) --page docs/internals/benchmarks.md

$(BUILD)/metadata-servers: | $(BUILD)/build.ninja
	micromamba create -y -q -p $(abspath $@) -c conda-forge etcd=3.4.16 postgresql=18

bench-analytics: program $(BUILD)/spark/engines.txt ## Measure TPC-H's Q6 in DuckDB, and with BEFORE in Dask and Spark (needs Java)
	$(SPARK)/bin/python bench/analytics --synod $(SYNOD) $(if $(BEFORE),--before $(BEFORE))

bench-bloom: program $(BUILD)/redisbloom ## Measure the log and the CPU time of Bloom filters beside RedisBloom (needs micromamba)
	$(BLOOM_ENV) /usr/bin/python3 bench/bloom $(SYNOD)

bench-spark: program $(BUILD)/spark ## Compare the CPU time of a job with PySpark (needs micromamba)
	$(SPARK)/bin/python bench/spark --synod $(SYNOD)
