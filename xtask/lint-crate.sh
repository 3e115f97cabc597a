#!/usr/bin/env bash
# Stands in for the compiler on our own crates, and lints them without generating code.
#
# `cargo clippy` and `cargo doc` cannot use the dependencies that the build has compiled, and would
# analyse them all again. `cargo build` uses them, with this script as its RUSTC_WORKSPACE_WRAPPER.
# If DOCS_DIR is set, libraries and programs are also documented there. Warnings are errors.
set -euo pipefail

# Cargo also asks the compiler questions, and build scripts have to run.
if [[ " $* " != *" --emit="* || " $* " == *" --crate-name build_script_"* ]]; then
  exec clippy-driver "$@" -Dwarnings
fi

# The files of a program have no suffix to their name.
compiler=$1 options=() name=$CARGO_CRATE_NAME
shift
while (($#)); do
  case $1 in
    --emit=*) ;;
    --out-dir) out_dir=$2 && shift ;;
    extra-filename=*) options+=("$1") && name=$CARGO_CRATE_NAME${1#*=} ;;
    # Our own libraries exist only as metadata.
    *=*.rlib) [[ -s ${1#*=} ]] && options+=("$1") || options+=("${1%.rlib}.rmeta") ;;
    *) options+=("$1") ;;
  esac
  shift
done

clippy-driver "$compiler" "${options[@]}" --emit=dep-info,metadata --out-dir "$out_dir" -Dwarnings

# An empty output tells cargo that a test or library is done. A program gets none, because cargo
# would put it in the place of the real one. CARGO_TARGET_TMPDIR marks tests and benchmarks.
if [[ -n ${CARGO_TARGET_TMPDIR:-} || " ${options[*]} " == *" --test "* ]]; then
  exec touch "$out_dir/$name"
fi
# Cargo reads this line, and so does not take a run without documentation for one with it.
echo "# env-dep:DOCS_DIR${DOCS_DIR:+=$DOCS_DIR}" >>"$out_dir/$name.d"
if [[ -n ${DOCS_DIR:-} ]]; then
  rustdoc "${options[@]}" --out-dir "$DOCS_DIR/$name" --document-private-items \
    -Dwarnings -Arustdoc::private-intra-doc-links
fi
touch "$out_dir/lib$name.rlib"
