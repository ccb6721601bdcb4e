name: Long tests

on:
  schedule:
    - cron: "17 2 * * 0"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  list:
    runs-on: ubuntu-24.04
    outputs:
      suites: ${{ steps.list.outputs.suites }}
    steps:
      - uses: actions/checkout@v5
      - id: list
        run: echo "suites=$(node scripts/test-long.mjs --list)" >> "$GITHUB_OUTPUT"

  suite:
    name: ${{ matrix.suite }}
    needs: list
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    strategy:
      fail-fast: false
      matrix:
        suite: ${{ fromJSON(needs.list.outputs.suites) }}
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
      - uses: ./.github/actions/lab
      - run: sudo apt-get update && sudo apt-get install --yes debootstrap systemd-container busybox-static
      - run: sudo apt-get install --yes patroni python3-consul postgresql dnsmasq-base nginx tinyproxy-bin redis-server redis-sentinel
      - run: npm ci
      - run: sudo env "PATH=$PATH" npm run test:setup
      # With --no-repeat, a flake fails this run.
      - run: sudo env "PATH=$PATH" CI=true npm run test:long -- --no-repeat "$SUITE"
        env:
          SUITE: ${{ matrix.suite }}
      - if: always()
        run: cat long-results/*.log

  audit:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v5
      # The bundled libraries are devDependencies.
      - run: npm audit --include=dev
