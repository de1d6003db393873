# Checks every change, and publishes a release for a tag such as v0.1.0. See docs/internals/packaging.md.
name: CI

on: [push, pull_request]

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  check:
    runs-on: ubuntu-24.04
    container:
      image: swift:6.3-bookworm
      # The tests make namespaces, mounts and loop devices. Their overlays cannot be on the container's own overlay.
      options: --privileged --init --volume /dev:/dev --volume /tmp
    steps:
      - uses: actions/checkout@v4
      - name: Compare the tag with the version
        if: startsWith(github.ref, 'refs/tags/v')
        run: |
          version=$(sed -n 's/.* let text = "\(.*\)"/\1/p' Sources/Cluster/Features/VarveVersion.swift)
          [ "$GITHUB_REF_NAME" = "v$version" ] || { echo "::error::the tag must be v$version"; exit 1; }
          grep -qxF "## $version" CHANGELOG.md || { echo "::error::CHANGELOG.md has no section $version"; exit 1; }
      - name: Prepare the container
        run: &prepare |
          apt-get update -qq
          apt-get install -y -qq --no-install-recommends make zstd
          git config --system --add safe.directory "$GITHUB_WORKSPACE"
      # .ci/run compares the cache with the sources, so the newest cache of any commit will do.
      - uses: actions/cache/restore@v4
        with:
          path: /var/cache/varve-ci
          key: ci-${{ github.run_id }}-${{ github.run_attempt }}
          restore-keys: ci-
      - run: .ci/run
      - uses: actions/cache/save@v4
        if: ${{ !cancelled() && github.ref_name == github.event.repository.default_branch }}
        with:
          path: /var/cache/varve-ci
          key: ci-${{ github.run_id }}-${{ github.run_attempt }}
      - uses: actions/upload-artifact@v4
        if: failure()
        with: {name: test-logs, path: /var/cache/varve-ci/varve/.build/test-logs, include-hidden-files: true}

  # The program is built again, because that of .ci/run has no debug information for the package of symbols.
  build:
    if: startsWith(github.ref, 'refs/tags/v')
    needs: check
    runs-on: ubuntu-24.04
    container: swift:6.3-bookworm
    steps:
      - uses: actions/checkout@v4
      - name: Prepare the container
        run: *prepare
      - run: make release
        env:
          DEBFULLNAME: ${{ vars.DEBFULLNAME }}
          DEBEMAIL: ${{ vars.DEBEMAIL }}
      - uses: actions/upload-artifact@v4
        with: {name: dist, path: dist}

  publish:
    needs: build
    runs-on: ubuntu-24.04
    permissions:
      contents: write
      packages: write
    env:
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with: {name: dist, path: dist}
      - name: Publish the image and the files
        run: |
          version=${GITHUB_REF_NAME#v}
          # The name of an image has no capital letters.
          image=ghcr.io/${GITHUB_REPOSITORY,,}:$version
          docker build -f ops/container/Dockerfile --build-context packages=dist --build-arg "REVISION=$GITHUB_SHA" \
            --label "org.opencontainers.image.source=$GITHUB_SERVER_URL/$GITHUB_REPOSITORY" -t "$image" .
          [ "$(docker run --rm "$image" --version)" = "varve $version" ]
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          docker push "$image"
          {
            echo "The container image is \`$image\`."
            awk -v version="$version" '/^## / { is_chosen = $2 == version; next } is_chosen' CHANGELOG.md
          } | gh release create "$GITHUB_REF_NAME" dist/* --verify-tag --title "Varve $version" --notes-file -
