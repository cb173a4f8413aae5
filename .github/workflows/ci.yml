name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

env:
  DEBIAN_FRONTEND: noninteractive
  LANG: C.UTF-8

jobs:
  all:
    name: All tests on debian:12
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    container:
      image: debian:12
      # A skipped case fails here. The cases need namespaces, loop devices that appear after the container's start,
      # the address ::1, many open files, and a process 1 that reaps orphans.
      options: >-
        --privileged --volume /dev:/dev --sysctl net.ipv6.conf.all.disable_ipv6=0 --ulimit nofile=1048576 --init
    steps:
      - name: Install git, without which the checkout would be an archive
        run: |
          apt-get update
          apt-get install -y --no-install-recommends git ca-certificates curl
          git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0  # tools/lint compares with main.
          persist-credentials: false
      # GCC, CMake, Python, RabbitMQ, Redis, Helm and Kubernetes come with micromamba.
      - uses: mamba-org/setup-micromamba@v3
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
          generate-run-shell: false
      - run: .ci/toolchains gcc cmake python
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27"
          cache: false
      - uses: dtolnay/rust-toolchain@master
        with:
          toolchain: "1.100"
          components: clippy, rustfmt
      - uses: actions/setup-java@v5
        with:
          distribution: temurin
          java-version: 25
      - uses: stCarolas/setup-maven@v5
        with:
          maven-version: 3.10.3
      - run: .ci/run

  readme:
    name: The README's commands on ${{ matrix.image }}
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        image: ["debian:13", "ubuntu:24.04"]
    container:
      image: ${{ matrix.image }}
      options: --init
    steps:
      - name: Install git, and add a user with sudo
        run: |
          apt-get update
          apt-get install -y --no-install-recommends git ca-certificates sudo
          useradd --create-home reader
          echo 'reader ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/reader
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v3
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
          generate-run-shell: false
      - run: .ci/toolchains gcc cmake python
      - name: Run tools/run and tools/test as that user
        run: |
          cp -a . ~reader/tarrymq
          chown -R reader: ~reader/tarrymq
          sudo --set-home --user reader ~reader/tarrymq/.ci/readme
