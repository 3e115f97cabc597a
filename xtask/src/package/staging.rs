//! A temporary directory in which a package's files are laid out.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use crate::run;

/// The directory, which is deleted on drop.
pub struct Staging {
    pub dir: PathBuf,
}

impl Staging {
    /// Creates an empty directory inside `out`.
    pub fn new(out: &Path) -> Result<Self> {
        let dir = out.join(format!(".staging-{}", std::process::id()));
        let _ = fs::remove_dir_all(&dir);
        fs::create_dir_all(&dir)?;
        Ok(Self { dir })
    }

    pub fn write(&self, name: &str, text: &str) -> Result<()> {
        fs::write(self.prepare(name)?, text).with_context(|| format!("writing {name}"))
    }

    pub fn copy(&self, from: impl AsRef<Path>, name: &str) -> Result<()> {
        self.copy_with_mode(from.as_ref(), name, 0o644)
    }

    pub fn copy_executable(&self, from: impl AsRef<Path>, name: &str) -> Result<()> {
        self.copy_with_mode(from.as_ref(), name, 0o755)
    }

    /// Removes the effects of the umask and the clock from all files.
    pub fn normalize(&self, epoch: &str) -> Result<()> {
        run::program(&self.dir, "chmod", &["-R", "u=rwX,go=rX,a-s", "."]).text()?;
        let touch = [".", "-exec", "touch", "-d", &format!("@{epoch}"), "{}", "+"];
        run::program(&self.dir, "find", &touch).text().map(drop)
    }

    fn copy_with_mode(&self, from: &Path, name: &str, mode: u32) -> Result<()> {
        let to = self.prepare(name)?;
        fs::copy(from, &to).with_context(|| format!("copying {}", from.display()))?;
        Ok(fs::set_permissions(to, Permissions::from_mode(mode))?)
    }

    fn prepare(&self, name: &str) -> Result<PathBuf> {
        let path = self.dir.join(name.trim_start_matches('/'));
        fs::create_dir_all(path.parent().expect("the path is inside the directory"))?;
        Ok(path)
    }
}

impl Drop for Staging {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.dir);
    }
}
