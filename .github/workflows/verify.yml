# Runs the gate and then the search every night. The run commits nothing, so
# the run's number selects new seeds.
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
    timeout-minutes: 180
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
      - uses: ./.github/actions/toolchain
      - name: Verify
        run: |
          tools/deps --ci
          tools/verify
      - name: Search
        if: ${{ !cancelled() }}
        run: tools/seeds --minutes 60 --skip "${GITHUB_RUN_NUMBER}000000"
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: verify
          path: |
            tests/search.txt
            build-verify/*.log
