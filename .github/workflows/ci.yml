name: CI

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  # What `.ci/run` does in turn, side by side. `test` and `demo` are the README's commands, which build no integration.
  check:
    name: ${{ matrix.name }}
    runs-on: ubuntu-24.04
    timeout-minutes: 75
    strategy:
      fail-fast: false
      matrix:
        include:
          # `verify` builds all tests, because it checks the reference against their program.
          - { name: verify, run: make --keep-going verify test TEST_BUILD=whole }
          - { name: test, run: make test }
          - { name: test-slow, run: make test-slow }
          - { name: sanitize, run: make sanitize ARGS=--if-changed }
          - { name: demo, run: DEMO_EXIT=1 make demo }
          - { name: advisories, run: make advisories }
    steps:
      - uses: actions/checkout@v5
      - run: rustup default 1.100.1 && rustup component add clippy rustfmt
      # The build takes more room than a runner has beside its SDKs.
      - run: sudo rm -rf /usr/local/lib/android /usr/share/dotnet
      # It keeps the compiled dependencies.
      - uses: Swatinem/rust-cache@v2
        with:
          key: ${{ matrix.name }}
      # It installs the oldest and the newest Python for the tests of the Python package.
      - if: matrix.name == 'test-slow'
        uses: mamba-org/setup-micromamba@v2
      - run: ${{ matrix.run }}

  build:
    if: github.ref_type == 'tag'
    needs: check
    strategy:
      matrix:
        include:
          - { runner: ubuntu-24.04, architecture: amd64 }
          - { runner: ubuntu-24.04-arm, architecture: arm64 }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 240
    permissions:
      contents: read
      packages: write
    env:
      ARCHITECTURE: ${{ matrix.architecture }}
    steps:
      - uses: actions/checkout@v5
      - name: Check that the tag is the version
        run: grep -qx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - run: scripts/set-repository.sh "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY"
      - run: sudo rm -rf /usr/local/lib/android /usr/share/dotnet
      # On Debian 12, so that the program needs no newer libraries. The container uses the runner's Docker.
      - name: Build the archive, the package, the wheels and the images
        run: |
          docker run --rm --env REQUIRE_PROFILE=1 --volume "$PWD:/source" --workdir /source --volume /var/run/docker.sock:/var/run/docker.sock \
            --volume /usr/bin/docker:/usr/bin/docker:ro --volume /usr/libexec/docker:/usr/libexec/docker:ro \
            rust:1.100.1-bookworm sh -ec '
              apt-get update -qq
              apt-get install -y -qq nginx python3-venv wrk
              rustup component add llvm-tools
              rustup target add wasm32-unknown-unknown
              make dist operator-image'
          docker tag "tiebeam:${GITHUB_REF_NAME#v}" tiebeam:latest
          cp target/dist/tiebeam* .
          # The pure wheel is the same for both architectures.
          [ "$ARCHITECTURE" = amd64 ] || rm tiebeam-*-any.whl
          tar -czf "tiebeam-operator-$GITHUB_REF_NAME-linux-$ARCHITECTURE.tar.gz" LICENSE-* -C target/release tiebeam-operator
      - name: Push the images
        env:
          TOKEN: ${{ github.token }}
        run: |
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
          for name in tiebeam tiebeam-operator; do
            image=ghcr.io/${GITHUB_REPOSITORY_OWNER,,}/$name:${GITHUB_REF_NAME#v}-$ARCHITECTURE
            docker tag "$name:latest" "$image"
            docker push "$image"
          done
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.architecture }}
          path: |
            *.tar.gz
            *.deb
            *.whl

  # If this job fails or runs out of time, run it again: it continues after the crates that are published.
  publish-crates:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    environment: crates-io
    steps:
      - uses: actions/checkout@v5
      - run: rustup default 1.100.1
      - run: sudo rm -rf /usr/local/lib/android /usr/share/dotnet
      - run: scripts/set-repository.sh "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY"
      - run: scripts/publish.sh
        env:
          CARGO_REGISTRY_TOKEN: ${{ secrets.CARGO_REGISTRY_TOKEN }}
          # Cargo compiles each package before it uploads the first. The workspace's profiles don't apply there.
          CARGO_PROFILE_DEV_DEBUG: "false"
          CARGO_INCREMENTAL: "0"

  # After the crates, because the projects that the released command writes depend on them.
  release:
    needs: [build, publish-crates]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
      packages: write
    env:
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/checkout@v5
      - uses: actions/download-artifact@v5
        with:
          path: release
          merge-multiple: true
      - name: Give the images of both architectures one name
        run: |
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          for name in tiebeam tiebeam-operator; do
            image=ghcr.io/${GITHUB_REPOSITORY_OWNER,,}/$name:${GITHUB_REF_NAME#v}
            docker buildx imagetools create --tag "$image" "$image-amd64" "$image-arm64"
          done
      - name: Publish the programs and the chart
        run: |
          image=ghcr.io/${GITHUB_REPOSITORY_OWNER,,}/tiebeam-operator:${GITHUB_REF_NAME#v}
          sed -i "s|^image: .*|image: $image|; /^# .make operator-image/d" cluster/kubernetes/chart/values.yaml
          helm package cluster/kubernetes/chart --destination release
          (cd release && sha256sum -- * >../SHA256SUMS)
          gh release create "$GITHUB_REF_NAME" --generate-notes release/* SHA256SUMS

  book:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v5
      - run: make book

  # This job builds the site again, because `release` would attach an earlier artifact to the release.
  publish-book:
    needs: [book, release]
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    permissions:
      contents: read
      pages: write
      id-token: write
    environment:
      name: github-pages
      url: ${{ steps.deploy.outputs.page_url }}
    steps:
      - uses: actions/checkout@v5
      - run: SOURCE_URL="$GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME" make book
      - uses: actions/upload-pages-artifact@v4
        with:
          path: target/book
      - id: deploy
        uses: actions/deploy-pages@v4
