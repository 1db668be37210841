name: Weekly

on:
  schedule:
    - cron: "17 3 * * 1"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  evidence:
    strategy:
      fail-fast: false
      matrix:
        part:
          - evidence-learning
          - evidence-cases SHARD=1/4
          - evidence-cases SHARD=2/4
          - evidence-cases SHARD=3/4
          - evidence-cases SHARD=4/4
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0  # the tests of releases check out their commits
      - uses: actions/setup-python@v7
        with:
          python-version: "3.11"
      - run: make ${{ matrix.part }}

  newest:  # what a new user gets: the newest Python, and no pinned dependency
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0
      - uses: actions/setup-python@v7
        with:
          python-version: "3.x"
          check-latest: true
      - run: bash .ci/run
