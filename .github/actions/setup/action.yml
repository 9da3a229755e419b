name: Set up
description: Installs what .ci/run cannot install by itself, and restores its caches.

runs:
  using: composite
  steps:
    # In a container, the checkout belongs to another user. A fork lacks the tags that the modules require.
    - shell: bash
      run: |
        git config --global --add safe.directory "$GITHUB_WORKSPACE"
        [ "$GITHUB_REPOSITORY" = quorumlock/quorumlock ] || git fetch --tags https://github.com/quorumlock/quorumlock
    - uses: actions/setup-go@v7
      with:
        go-version: "1.27"
        check-latest: true
        cache: false # its key would ignore the job, and only the first job to end would save its builds
    - uses: actions/cache@v6
      with:
        path: |
          ~/.cache/go-build
          ~/.cache/golangci-lint
          ~/.cache/quorumlock/golangci-lint-*
          ~/.cache/quorumlock-apicheck
          ~/go/pkg/mod
        key: ${{ github.job }}-${{ hashFiles('**/go.sum', '.ci/lint') }}
        restore-keys: ${{ github.job }}-
    - uses: mamba-org/setup-micromamba@v3
      with:
        init-shell: none
        generate-run-shell: false
