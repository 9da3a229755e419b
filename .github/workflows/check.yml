name: Check

on:
  push:
    branches: ["**"]
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch: # runs the nightly jobs too

permissions:
  contents: read

# A push cancels the run of the push before it, except on main: users may get any commit of main.
concurrency:
  group: ${{ github.event_name }}-${{ github.ref == 'refs/heads/main' && github.sha || github.ref }}
  cancel-in-progress: true

defaults:
  run:
    shell: bash

jobs:
  # It gives the first answer, and shows that a contributor needs neither root nor Debian.
  quick:
    runs-on: ubuntu-latest
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # the tests build each release
      - uses: ./.github/actions/setup
      - run: .ci/run quick

  complete:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    container:
      image: node:26-bookworm # Debian, with git, gcc and a Node that the thin client supports
      # Tests that run as root create namespaces and mount small file systems.
      options: --init --privileged --tmpfs /dev/shm:rw,exec,size=8g
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0
      - uses: ./.github/actions/setup
      - run: .ci/run

  soak:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-latest
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        of: [simulation, real, instances, setback]
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-go@v7
        with:
          go-version: "1.27"
      - run: |
          mkdir "$RUNNER_TEMP/soak"
          TMPDIR=$RUNNER_TEMP/soak go run ./internal/testing/soak -for 30m -of ${{ matrix.of }}
      - if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: history-${{ matrix.of }}
          path: ${{ runner.temp }}/soak

  kubernetes:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-latest
    timeout-minutes: 90
    container:
      image: node:26-bookworm
      # The sandbox creates namespaces and cgroups. The storage of images cannot lie on the container's own overlay.
      options: --init --privileged --cgroupns=host --volume /tmp
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0
      - uses: ./.github/actions/setup
      - run: .ci/run kubernetes

  vulnerabilities:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-latest
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-go@v7
        with:
          go-version: "1.27"
          check-latest: true # it also checks the standard library
      - run: go install golang.org/x/vuln/cmd/govulncheck@latest
      - name: Check each published module with its own requirements
        env:
          GOWORK: "off"
        run: |
          status=0
          for module in . $(.ci/modules); do
            echo "== $module"
            govulncheck -C "$module" ./... || status=1
          done
          exit $status

  other-systems:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    strategy:
      fail-fast: false
      matrix:
        os: [macos-latest, windows-latest]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-go@v7
        with:
          go-version: "1.27"
      - if: runner.os == 'macOS'
        run: brew install bash # the system's bash 3.2 cannot source the completion script from a pipe
      - name: Build the published modules
        run: for module in . $(.ci/modules); do CGO_ENABLED=0 go -C "$module" build ./...; done
      - run: CGO_ENABLED=0 go test -short -vet=off ./...
        env:
          GOFLAGS: -timeout=40m # only Linux keeps the replicas' files in memory
          # The default directories have a symbolic link or a short name in their paths, and messages show the resolved path.
          TMPDIR: ${{ runner.temp }}
          TMP: ${{ runner.temp }}
          TEMP: ${{ runner.temp }}
