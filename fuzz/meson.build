# tools/fuzz builds the fuzzers, because they need clang and libFuzzer.
