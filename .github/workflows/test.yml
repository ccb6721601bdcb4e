name: Test

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  test:
    name: Unit tests and main scenarios
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    env:
      # Download HashiCorp's release archives of Consul and Nomad, because building them with Go takes minutes.
      IBRL_AGENTS: cache,release,go
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-node@v5
        with:
          node-version: "26"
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
