name: Prepare the lab
description: Installs the tools that fetch and build the pinned Consul and Nomad, for tests that run as root.

runs:
  using: composite
  steps:
    - uses: actions/setup-node@v5
      with:
        node-version: "26"
        package-manager-cache: false
    - uses: actions/setup-go@v6
      with:
        go-version: "1.27"
        cache: false
    - uses: mamba-org/setup-micromamba@v2
    - name: Let root read the history, from which the tests build earlier releases
      run: sudo git config --system --add safe.directory "$GITHUB_WORKSPACE"
      shell: bash
