//! Finds a path of this program that an upgrade keeps.
//!
//! The system reports the file behind all links. Homebrew and Nix put that into a folder of its
//! version, and `npx` and `uvx` into a cache.

use std::fs::{DirBuilder, File, Permissions};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::path::{Component, Path, PathBuf};
use std::{env, io};

use homing_api::{ApiError, Code};

use super::card::write_error;
use crate::output;

/// Parts of the paths that package managers remove by themselves.
const TRANSIENT: [&str; 12] = [
    "/Cellar/",
    "/nix/store/",
    "/gnu/store/",
    "/_npx/",
    "/.pnpm/",
    "/bunx-",
    "/fnm_multishells/",
    // uv's cache, wherever `UV_CACHE_DIR` puts it.
    "/archive-v",
    "/environments-v",
    "/.cache/pipx/",
    "/Caches/pipx/",
    "/pipx/.cache/",
];
/// Where a copy for a system service goes. Its account may be unable to read root's home.
const SYSTEM_COPY: &str = "/usr/local/lib/homing/homing";
/// Where a user's copy goes. The agent's directory would let sandboxed commands replace it.
const USER_COPY: &str = ".local/lib/homing/homing";
const EXECUTABLE: u32 = 0o755;

/// What [`lasting`] does about a program that has only a transient path.
#[derive(Clone, Copy)]
pub(super) enum Fallback {
    CopyForUser,
    CopyForSystem,
    Warn,
}

/// Returns the link that leads to this program and will lead to its next version, or else its file.
pub(super) fn current() -> io::Result<PathBuf> {
    let file = env::current_exe()?.canonicalize()?;
    let word = PathBuf::from(env::args_os().next().unwrap_or_default());
    let search = env::var_os("PATH").unwrap_or_default();
    let name = word.file_name().unwrap_or_default();
    let on_path = env::split_paths(&search).map(|dir| dir.join(name));
    let started = (word.components().count() > 1 && word != file).then(|| word.clone());
    let link = (started.into_iter().chain(on_path).chain(homebrew_links(&file)))
        .filter_map(|path| std::path::absolute(path).ok())
        .find(|path| stands_for(path, &file));
    Ok(link.unwrap_or(file))
}

/// Returns the path to write into a unit or into another program's configuration.
pub(super) fn lasting(fallback: Fallback) -> Result<PathBuf, ApiError> {
    let path = current().map_err(|error| {
        ApiError::new(Code::Internal, "cannot determine the path of the homing binary")
            .why(error.to_string())
    })?;
    if !is_transient(&path) {
        return Ok(path);
    }

    let copy = match fallback {
        Fallback::CopyForUser => env::home_dir().map(|home| home.join(USER_COPY)),
        Fallback::CopyForSystem => Some(SYSTEM_COPY.into()),
        Fallback::Warn => None,
    };
    let risk = format!("its package manager may remove {}", path.display());
    let Some(copy) = copy else {
        output::inform(&format!("warning: {risk}; install Homing, and repeat this command"));
        return Ok(path);
    };

    copy_program(&path, &copy).map_err(|error| {
        write_error(&copy, &error).hint(format!("install Homing first, because {risk}"))
    })?;
    output::inform(&format!(
        "note: copied the program to {}, because {risk}; repeat this command after an upgrade",
        copy.display()
    ));
    Ok(copy)
}

fn is_transient(path: &Path) -> bool {
    let text = path.to_string_lossy();
    path.starts_with("/proc") || TRANSIENT.iter().any(|part| text.contains(part))
}

/// Returns whether `link` leads to `file`, and can be relied on in its place.
fn stands_for(link: &Path, file: &Path) -> bool {
    let owner = |path: &Path| path.symlink_metadata().ok().map(|found| found.uid());
    // Any other user could point the link at a program of their own.
    let trusted = [Some(0), Some(nix::unistd::geteuid().as_raw()), owner(file)];
    link.canonicalize().is_ok_and(|real| real == file)
        && !is_transient(link)
        // `..` would tie the path to the current directory.
        && !link.components().any(|part| part == Component::ParentDir)
        && link.ancestors().all(|part| trusted.contains(&owner(part)))
}

/// Lists where Homebrew links to a file in `Cellar/NAME/VERSION`.
fn homebrew_links(file: &Path) -> Vec<PathBuf> {
    let links = file.ancestors().find_map(|version| {
        let formula = version.parent()?;
        let prefix = formula.parent().filter(|dir| dir.ends_with("Cellar"))?.parent()?;
        let rest = file.strip_prefix(version).ok()?;
        Some(vec![prefix.join("opt").join(formula.file_name()?).join(rest), prefix.join(rest)])
    });
    links.unwrap_or_default()
}

/// Replaces `to` in one step, since an earlier copy may be running.
fn copy_program(from: &Path, to: &Path) -> io::Result<()> {
    let dir = to.parent().ok_or(io::ErrorKind::InvalidInput)?;
    DirBuilder::new().recursive(true).mode(EXECUTABLE).create(dir)?;
    let mut draft = tempfile::NamedTempFile::new_in(dir)?;
    io::copy(&mut File::open(from)?, draft.as_file_mut())?;
    // The umask may have shut out the account of a system service.
    for path in [dir, draft.path()] {
        std::fs::set_permissions(path, Permissions::from_mode(EXECUTABLE))?;
    }
    draft.as_file().sync_all()?;
    draft.persist(to).map(drop).map_err(|failed| failed.error)
}
