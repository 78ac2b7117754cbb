name: Toolchain
description: Puts GCC 16, Python 3.15 and Node.js 26 on the PATH
runs:
  using: composite
  steps:
    - uses: mamba-org/setup-micromamba@v2
      with:
        init-shell: none
    - shell: bash
      run: |
        tools/toolchain "$RUNNER_TEMP/toolchain"
        echo "$RUNNER_TEMP/toolchain/bin" >>"$GITHUB_PATH"
