name: release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
jobs:
  artefacts:
    runs-on: ubuntu-24.04
    container:
      image: rust:1.100-bookworm
    # The environment holds the secret.
    environment: release
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
          persist-credentials: false
      - run: git config --global --add safe.directory "$PWD"
      # First without the key, which the dependencies' build scripts must not see.
      - run: cargo xtask package
      - run: cargo xtask artefacts --program target/release/mainstay --key <(printenv SIGNING_KEY)
        shell: bash
        env:
          SIGNING_KEY: ${{ secrets.SIGNING_KEY }}
      - uses: actions/upload-artifact@v4
        with:
          name: mainstay-${{ github.ref_name }}
          path: target/package/release
