#!/usr/bin/env bash
# Stands in for the compiler in `cargo xtask mac`, and shows the linker the stubs in STUBS_DIR.
options=(-L "framework=$STUBS_DIR" -L "native=$STUBS_DIR")
# Some dependencies are also built as dynamic libraries. Nothing uses those, so they may lack symbols.
if [[ " $* " == *" --crate-type cdylib "* ]]; then
  options+=("-Clink-arg=-Wl,-undefined,dynamic_lookup")
fi
exec "$@" "${options[@]}"
