//! Builds the static musl binary that all packages contain.
//!
//! The build needs Rust's standard library for musl. Where rustup cannot provide that library, it is
//! compiled from the sources in `RUST_SRC_PATH`, the toolchain or conda-forge. `musl-gcc` compiles
//! the C code for this machine's architecture, and Zig for the other one. Paths are remapped, so the
//! same toolchain produces the same bytes in any directory.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};

use crate::platform::{Arch, Platform};
use crate::{foreign, run};

/// The standard library's sources, relative to a toolchain.
const STD_SOURCES: &str = "lib/rustlib/src/rust/library";

/// Builds the binary with the `dist` profile and returns its path.
pub fn build(root: &Path, arch: Arch) -> Result<PathBuf> {
    let (target, is_native) = (Platform::of_static(arch).target(), arch == Arch::NATIVE);
    let target_dir = root.join(run::target_dir(root));
    let sysroot = PathBuf::from(rustc(root, "--print=sysroot")?);
    let lld =
        sysroot.join("lib/rustlib").join(rustc(root, "--print=host-tuple")?).join("bin/gcc-ld");
    let mut flags = vec![
        // The binary is stripped and aborts on panic, so nothing reads the unwind tables.
        "-Cforce-unwind-tables=no".to_owned(),
        // Relocation tables would add 2 MB, and musl before 1.2.4 cannot read the compact form.
        "-Crelocation-model=static".to_owned(),
        remap(root, "/homing"),
        remap(&cargo_home()?, "/cargo"),
        remap(&sysroot, "/rust"),
        remap(&target_dir, "/target"),
    ];
    let args = ["rustc", "--locked", "--profile=dist", "--package=homing", "--target", &target];
    let mut cargo = if is_native {
        ensure!(run::is_installed("musl-gcc"), "musl-gcc is missing; run `apt install musl-tools`");
        run::cargo(root, &args)
    } else {
        let path = foreign::install_zig(root).context("cannot install Zig, which needs pip")?;
        run::program(root, "cargo-zigbuild", &args).env("PATH", path)
    };
    if is_native && lld.is_dir() {
        flags.push(format!("-Clink-arg=-B{}", lld.display()));
        flags.push("-Clink-args=-fuse-ld=lld -Wl,--icf=all".into());
        // The prebuilt standard library brings the unwind tables back during link-time optimisation.
        cargo = cargo.arg("--").arg("-Clink-arg=-Wl,-T,packaging/static.ld");
    }
    if !has_prebuilt_std(root, &sysroot, &target) {
        let sources = std_sources(root, &sysroot, &target_dir, &target)?;
        flags.extend([remap(&sources, "/rust/library"), "-Clink-self-contained=no".into()]);
        // Zig has its own C library and unwinder.
        if is_native {
            let musl = format!("/usr/lib/{}-linux-musl", arch.name());
            flags.extend([
                // C code calls intrinsics such as `__popcountdi2`, which only the prebuilt library has.
                "-Clink-arg=-lgcc".into(),
                format!("-Clink-arg=-B{musl}"),
                format!("-Lnative={musl}"),
                format!("-Lnative={}", build_unwinder(&sources, &target_dir)?.display()),
            ]);
        }
        // Cargo has no stable way to compile the standard library or to name its sources.
        cargo = cargo
            .env("RUSTC_BOOTSTRAP", "1")
            .env("CARGO_UNSTABLE_BUILD_STD", "std,panic_abort")
            .env("__CARGO_TESTS_ONLY_SRC_ROOT", sources);
    }
    let cargo = cargo
        .env("CARGO_ENCODED_RUSTFLAGS", flags.join("\x1f"))
        .env("TARGET_CFLAGS", format!("-ffile-prefix-map={}=/cargo", cargo_home()?.display()))
        // The allocator's C code embeds `__DATE__`.
        .env("SOURCE_DATE_EPOCH", "0");
    ensure!(cargo.stream()?.success, "the static build for {target} failed");
    Ok(target_dir.join(target).join("dist/homing"))
}

fn remap(from: &Path, to: &str) -> String {
    format!("--remap-path-prefix={}={to}", from.display())
}

fn cargo_home() -> Result<PathBuf> {
    let default = || std::env::home_dir().map(|home| home.join(".cargo"));
    std::env::var_os("CARGO_HOME").map(PathBuf::from).or_else(default).context("HOME is not set")
}

/// Returns the line that `rustc` prints for `flag`.
fn rustc(root: &Path, flag: &str) -> Result<String> {
    let mut output = run::program(root, "rustc", &[flag]).quiet()?;
    output.lines.pop().with_context(|| format!("`rustc {flag}` printed nothing"))
}

/// Returns whether the toolchain has the target, asking rustup for it unless sources were named.
fn has_prebuilt_std(root: &Path, sysroot: &Path, target: &str) -> bool {
    sysroot.join("lib/rustlib").join(target).is_dir()
        || (std::env::var_os("RUST_SRC_PATH").is_none()
            && run::program(root, "rustup", &["target", "add", target]).succeeds())
}

/// Finds or downloads the sources of this toolchain's standard library.
fn std_sources(root: &Path, sysroot: &Path, target_dir: &Path, target: &str) -> Result<PathBuf> {
    let version = rustc(root, "--version")?;
    let version = version.split(' ').nth(1).context("rustc printed no version")?;
    let prefix = target_dir.join(format!("rust-src-{version}"));
    let named = std::env::var_os("RUST_SRC_PATH").map(PathBuf::from);
    let mut known = named.into_iter().chain([sysroot.join(STD_SOURCES), prefix.join(STD_SOURCES)]);
    if let Some(sources) = known.find(|path| path.is_dir()) {
        return Ok(sources);
    }
    let package = format!("rust-src={version}");
    let args = ["create", "-qy", "-c", "conda-forge", "-p", &prefix.to_string_lossy(), &package];
    ensure!(
        run::program(root, "micromamba", &args).succeeds(),
        "Rust's standard library for musl is missing; run `rustup target add {target}`, or set \
         RUST_SRC_PATH to the `library` folder of Rust {version}"
    );
    Ok(prefix.join(STD_SOURCES))
}

/// Compiles LLVM's unwinder, which the standard library links to and ships with its sources, and
/// returns the folder that contains `libunwind.a`.
fn build_unwinder(std_sources: &Path, target_dir: &Path) -> Result<PathBuf> {
    const FILES: [(&str, &[&str]); 5] = [
        ("libunwind.cpp", &["-std=c++17", "-nostdinc++", "-fno-exceptions", "-fno-rtti"]),
        ("UnwindLevel1.c", &[]),
        ("UnwindLevel1-gcc-ext.c", &[]),
        ("UnwindRegistersRestore.S", &[]),
        ("UnwindRegistersSave.S", &[]),
    ];
    const FLAGS: [&str; 6] =
        ["-c", "-O2", "-fPIC", "-w", "-DNDEBUG", "-D_LIBUNWIND_IS_NATIVE_ONLY"];
    let sources = std_sources.join("../src/llvm-project/libunwind").display().to_string();
    let folder = target_dir.join("musl-unwinder");
    std::fs::create_dir_all(&folder)?;
    for (file, language) in FILES {
        let (include, path) = (format!("-I{sources}/include"), format!("{sources}/src/{file}"));
        let object = format!("{file}.o");
        let args = [&FLAGS[..], language, &[&include, &path, "-o", &object]].concat();
        ensure!(
            run::program(&folder, "musl-gcc", &args).succeeds()
                && run::program(&folder, "ar", &["rcsD", "libunwind.a", &object]).succeeds(),
            "could not compile {path}; is g++ installed?"
        );
    }
    Ok(folder)
}
