name: Test

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  test:
    name: Node.js ${{ matrix.node }}
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    strategy:
      fail-fast: false
      matrix:
        # The oldest version that package.json allows, and each later LTS line.
        node: ["20.19", "22", "24", "26"]
    env:
      # Download HashiCorp's release archives of Consul and Nomad, because building them with Go takes minutes.
      IBRL_AGENTS: cache,release,go
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-node@v5
        with:
          node-version: ${{ matrix.node }}
          cache: npm
      - run: npm ci
      - run: npm run test:setup
      - run: npm test -- --slow --no-skips

  full:
    name: All tests on real agents
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
      - uses: ./.github/actions/lab
      - run: sudo env "PATH=$PATH" CI=true bash .ci/run
