//! The systems that Homing is packaged for, and what other tools call them.

use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::str::FromStr;

use anyhow::{Context, Error, Result, bail};

/// The oldest macOS that the packages run on; the first for Apple's own processors.
const MACOS_MIN: &str = "11_0";
/// Enough for the program headers of an ELF file, which follow its header.
const HEAD_BYTES: u64 = 4_096;

/// A processor architecture.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Arch {
    X86_64,
    Aarch64,
}

/// An operating system, with the way that a binary is linked to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum System {
    StaticLinux,
    DynamicLinux,
    Mac,
}

/// Where a binary runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Platform {
    pub arch: Arch,
    pub system: System,
}

impl Arch {
    /// This machine's architecture.
    pub const NATIVE: Self =
        if cfg!(target_arch = "aarch64") { Self::Aarch64 } else { Self::X86_64 };

    /// Returns its name for Rust and QEMU.
    pub fn name(self) -> &'static str {
        match self {
            Self::X86_64 => "x86_64",
            Self::Aarch64 => "aarch64",
        }
    }

    /// Returns its name for Debian and container images.
    pub fn package_name(self) -> &'static str {
        match self {
            Self::X86_64 => "amd64",
            Self::Aarch64 => "arm64",
        }
    }
}

impl FromStr for Arch {
    type Err = Error;

    fn from_str(name: &str) -> Result<Self> {
        let is_meant = |arch: &Self| name == arch.name() || name == arch.package_name();
        let arch = [Self::X86_64, Self::Aarch64].into_iter().find(is_meant);
        arch.with_context(|| format!("unknown target `{name}`; expected x86_64 or aarch64"))
    }
}

impl Platform {
    /// Returns the platform of the static binary.
    pub fn of_static(arch: Arch) -> Self {
        Self { arch, system: System::StaticLinux }
    }

    /// Reads the platform from a program's header.
    pub fn of_binary(path: &Path) -> Result<Self> {
        let mut head = Vec::new();
        File::open(path)?.take(HEAD_BYTES).read_to_end(&mut head)?;
        let Some(platform) = Self::of_head(&head) else {
            bail!("{} is not a program for Linux or macOS on x86-64 or ARM64", path.display());
        };
        Ok(platform)
    }

    fn of_head(head: &[u8]) -> Option<Self> {
        const PT_INTERP: usize = 3;
        let number = |at: usize, bytes: usize| {
            let digits = head.get(at..at.checked_add(bytes)?)?.iter().rev();
            Some(digits.fold(0, |sum, byte| sum << 8 | usize::from(*byte)))
        };
        let (arch, system) = match head {
            [0xcf, 0xfa, 0xed, 0xfe, 7, 0, 0, 1, ..] => (Arch::X86_64, System::Mac),
            [0xcf, 0xfa, 0xed, 0xfe, 12, 0, 0, 1, ..] => (Arch::Aarch64, System::Mac),
            [0x7f, b'E', b'L', b'F', 2, 1, ..] => {
                let arch = match number(18, 2)? {
                    62 => Arch::X86_64,
                    183 => Arch::Aarch64,
                    _ => return None,
                };
                let (first, size, count) = (number(32, 4)?, number(54, 2)?, number(56, 2)?);
                let has_loader = (0..count).any(|n| number(first + n * size, 4) == Some(PT_INTERP));
                (arch, if has_loader { System::DynamicLinux } else { System::StaticLinux })
            }
            _ => return None,
        };
        Some(Self { arch, system })
    }

    /// Returns Rust's name for it.
    pub fn target(self) -> String {
        let system = match self.system {
            System::StaticLinux => "unknown-linux-musl",
            System::DynamicLinux => "unknown-linux-gnu",
            System::Mac => "apple-darwin",
        };
        format!("{}-{system}", self.arch.name())
    }

    /// Returns the platform tags of a wheel. Only a static binary runs with any C library.
    pub fn wheel_tags(self) -> Vec<String> {
        let tag = |system: &str| format!("{system}_{}", self.arch.name());
        match (self.system, self.arch) {
            (System::StaticLinux, _) => {
                ["manylinux2014", "manylinux_2_17", "musllinux_1_1"].map(tag).into()
            }
            (System::DynamicLinux, _) => vec![tag("linux")],
            (System::Mac, Arch::Aarch64) => vec![format!("macosx_{MACOS_MIN}_arm64")],
            (System::Mac, Arch::X86_64) => vec![format!("macosx_{MACOS_MIN}_x86_64")],
        }
    }

    /// Returns the emulator that this machine needs to run a binary of this platform.
    pub fn emulator(self) -> Option<String> {
        let is_foreign = self.arch != Arch::NATIVE && self.system != System::Mac;
        is_foreign.then(|| format!("qemu-{}", self.arch.name()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_programs_header_names_its_platform() {
        let own = Platform::of_binary(&std::env::current_exe().unwrap()).unwrap();
        assert_eq!((own.arch, own.emulator()), (Arch::NATIVE, None));
        assert_ne!(own.system, System::StaticLinux);

        let mut arm = [0; 120];
        arm[..6].copy_from_slice(b"\x7fELF\x02\x01");
        (arm[18], arm[32], arm[54], arm[56], arm[64]) = (183, 64, 56, 1, 1);
        assert_eq!(Platform::of_head(&arm).unwrap().target(), "aarch64-unknown-linux-musl");
        let mac = Platform::of_head(b"\xcf\xfa\xed\xfe\x0c\0\0\x01").unwrap();
        assert_eq!(mac.wheel_tags(), ["macosx_11_0_arm64"]);
        assert_eq!(Platform::of_head(b"#!/bin/sh\n"), None);
        assert_eq!(Platform::of_head(&arm[..20]), None);
    }
}
