# Each stage of `make check-long` as a job of its own, except that pg18, pg19 and ubsan include their areas.
# doc/dev/TESTING.md explains the stages.
name: check-long

on:
  schedule:
    - cron: "17 2 * * 0"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  list:
    runs-on: ubuntu-latest
    outputs:
      stages: ${{ steps.list.outputs.stages }}
    steps:
      - uses: actions/checkout@v7
      - id: list
        run: |
          stages=$(make list-stages | jq -Rc 'split(" ") | group_by(match("^pg18|^pg19|^ubsan|.*").string) | map(join(" "))')
          echo "stages=$stages" >>"$GITHUB_OUTPUT"

  stage:
    needs: list
    runs-on: ubuntu-latest
    timeout-minutes: 240
    strategy:
      fail-fast: false
      matrix:
        stage: ${{ fromJSON(needs.list.outputs.stages) }}
    container:
      image: debian:12
      options: --privileged --init
    steps:
      - name: Install git and make
        run: apt-get update && apt-get install -y --no-install-recommends bzip2 ca-certificates curl git make
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # the tests of upgrades build earlier releases
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - name: Trust the checkout, which belongs to another account
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - name: Install micromamba, for the versions of PostgreSQL that Debian no longer has
        if: startsWith(matrix.stage, 'pg')
        uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: make check-long STAGES="$STAGE"
        env:
          STAGE: ${{ matrix.stage }}
      - uses: actions/upload-artifact@v7
        if: failure()
        with:
          name: logs-${{ strategy.job-index }}
          path: build/long
