# Runs `make verify` every night. The result is an artifact of the run and is not committed, so the
# run's number selects new seeds and samples.
name: Verify

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  verify:
    runs-on: ubuntu-latest
    timeout-minutes: 120
    container:
      image: debian:12
      # The tests use io_uring, and the leak check uses ptrace.
      options: --privileged --init
    steps:
      - name: Install Git
        run: |
          apt-get update -q
          apt-get install -y -q --no-install-recommends ca-certificates git
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Verify
        run: |
          tools/deps --test
          tools/verify --skip "$GITHUB_RUN_NUMBER"
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: verify
          path: |
            tests/verified.tsv
            build-verify
