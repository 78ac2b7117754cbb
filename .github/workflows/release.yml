# Builds the release files. For a tag such as v1.0.0-rc.1, it attaches them to a draft release, which a
# maintainer reviews and publishes. A manual run only keeps them as artifacts of the run.
name: Release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  build:
    strategy:
      matrix:
        debian: [12, 13]
    runs-on: ubuntu-latest
    timeout-minutes: 120
    container:
      image: debian:${{ matrix.debian }}
      # The test creates namespaces and mounts file systems.
      options: --privileged --init
    steps:
      - name: Install Git and Make
        run: |
          apt-get update -q
          apt-get install -y -q --no-install-recommends ca-certificates git make
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: ./.github/actions/toolchain
      - name: Build
        run: make dist
      - name: Check that the tag names the program's version
        if: github.ref_type == 'tag'
        run: test "v$(build/synod version | cut -d' ' -f2)" = "$GITHUB_REF_NAME"
      - name: Check that no failure is unexplained
        run: tools/seeds --release
      - name: Test the tarball on Debian 12 and 13
        if: matrix.debian == 12
        run: make test JOB=dist
      - name: Build and test the arm64 tarball
        if: matrix.debian == 12
        run: make test JOB=arm64
      - uses: actions/upload-artifact@v4
        if: matrix.debian == 12
        with:
          name: arm64
          path: build-arm64/dist/synod*
          if-no-files-found: error
      - name: Discard the tarball that needs the newer glibc
        if: matrix.debian != 12
        run: rm build-package/dist/*.tar.gz
      - uses: actions/upload-artifact@v4
        with:
          name: debian-${{ matrix.debian }}
          path: build-package/dist/synod*
          if-no-files-found: error

  assemble:
    needs: build
    runs-on: ubuntu-latest
    timeout-minutes: 40
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v4
        with:
          pattern: debian-*
          merge-multiple: true
          path: dist
      - name: Build the image and the chart
        run: |
          docker build -t localhost/synod -f deploy/Containerfile .
          version=$(docker run --rm --read-only localhost/synod version | cut -d' ' -f2)
          docker tag localhost/synod "localhost/synod:$version" # the chart's default image
          docker save localhost/synod:latest "localhost/synod:$version" |
            gzip > "dist/synod-image-$version-amd64.tar.gz"
          helm package deploy/helm/synod --version "$version" --app-version "$version" -d dist
      - uses: actions/download-artifact@v4
        with:
          name: arm64
          path: dist
      - name: Compute the checksums
        run: cd dist && sha256sum synod* > SHA256SUMS
      - name: Start the Compose file
        run: |
          SYNOD_PASSWORD=$(openssl rand -hex 24)
          SYNOD_ADMIN_PASSWORD=$(openssl rand -hex 24)
          SYNOD_METRICS_PASSWORD=$(openssl rand -hex 24)
          export SYNOD_PASSWORD SYNOD_ADMIN_PASSWORD SYNOD_METRICS_PASSWORD
          docker compose -f deploy/compose.yaml up --wait --wait-timeout 120 node1 node2 node3
          docker compose -f deploy/compose.yaml exec -T node1 synod status
      - uses: actions/upload-artifact@v4
        with:
          name: release
          path: dist
      - name: Create a draft release
        if: github.ref_type == 'tag'
        env:
          GH_TOKEN: ${{ github.token }}
        run: gh release create "$GITHUB_REF_NAME" dist/* --draft --verify-tag --notes "See CHANGELOG.md."
