# The suites of `make bench SUITE=name`, for the Makefile. Each is a target bench-NAME.

bench-default: all ## Run the benchmarks, with comparisons to Redis and Valkey (needs micromamba)
	tools/deps --ci
	bench/applications --synod $(SYNOD)
	bench/peers --synod $(SYNOD)
	bench/tail --synod $(SYNOD) $(if $(BEFORE),--before $(BEFORE))
	bench/growth --synod $(SYNOD)
	bench/search --synod $(SYNOD) $(if $(BEFORE),--before $(BEFORE))

bench-small: program ## Check the disk and memory of --profile small with 1 GB of data and under overload
	bench/small.py --synod $(SYNOD) --value-bytes 1000
	bench/small.py --synod $(SYNOD) --value-bytes 100
	bench/small_overload.py $(SYNOD)

bench-juicefs: program $(BUILD)/juicefs $(BUILD)/metadata-servers ## Compare JuiceFS on synod, Redis, etcd and PostgreSQL (needs root and micromamba)
	PATH="$(abspath $(BUILD))/metadata-servers/bin:$(abspath $(BUILD))/juicefs/bin:$$PATH" \
	    bench/juicefs --synod $(SYNOD) --page docs/internals/benchmarks.md

$(BUILD)/metadata-servers: | $(BUILD)/build.ninja
	micromamba create -y -q -p $(abspath $@) -c conda-forge etcd=3.4.16 postgresql=18

bench-analytics: program $(BUILD)/spark/engines.txt ## Measure TPC-H's Q6 in DuckDB, and with BEFORE in Dask and Spark (needs Java)
	$(SPARK)/bin/python bench/analytics --synod $(SYNOD) $(if $(BEFORE),--before $(BEFORE))
