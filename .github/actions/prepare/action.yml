name: Prepare the runner
description: Makes room for the build, and installs Node.js and the version of Rust that Cargo.toml names.

runs:
  using: composite
  steps:
    # A runner promises only 14 GB of disk.
    - name: Remove the Android SDK
      shell: bash
      run: sudo rm -rf /usr/local/lib/android
    # The runner's own Rust changes with its image, and a newer clippy has more lints.
    - name: Install Rust
      shell: bash
      run: |
        version=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)
        rustup toolchain install "$version" --profile minimal --component clippy,rustfmt --no-self-update
        rustup default "$version"
    - name: Install Node.js
      shell: bash
      run: sudo npx --yes n 26
