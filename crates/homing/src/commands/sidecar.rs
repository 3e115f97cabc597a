//! Makes a path mean this process's file, also to a daemon that has other mounts.

use std::path::{Path, PathBuf};

use homing_api::documents::IdentifyPath;
use homing_api::{ApiError, Code, HomeFlag, operations as op};
use homing_content::sidecar::{Spooled, identify};
use homing_home::home::Home;
use homing_home::outgoing::Excludes;
use serde_json::Value;

use crate::session::Session;

/// The file that stands for a process's mount namespace on Linux.
const MOUNTS: &str = "/proc/self/ns/mnt";

/// A local file or folder that the daemon can read for as long as this exists.
pub(super) struct SharedPath {
    /// The daemon's path for it.
    pub path: String,
    /// The patterns that the daemon still has to apply.
    pub exclude: Vec<String>,
    copy: Option<Spooled>,
}

impl SharedPath {
    pub(super) async fn of(
        session: &Session,
        local: &Path,
        exclude: Vec<String>,
    ) -> Result<Self, ApiError> {
        let path = super::content::absolute_path(local)?;
        if !exclude.is_empty() && !local.is_dir() {
            return Err(Excludes::misplaced());
        }
        if has_same_mounts(session, &path).await? || has_same_files(session, &path).await? {
            return Ok(Self { path, exclude, copy: None });
        }
        let (here, there) = shared_home(session).await?.ok_or_else(|| not_shared(local))?;
        let copy = blocking(move || Spooled::copy(&here, &path, &exclude)).await?;
        for warning in &copy.warnings {
            crate::output::inform(&format!("warning: {warning}"));
        }
        Ok(Self {
            path: there.join(&copy.path).to_string_lossy().into_owned(),
            exclude: Vec::from_iter(local.is_dir().then(|| Excludes::NOTHING.to_owned())),
            copy: Some(copy),
        })
    }

    /// Returns whether the daemon reads a copy, because it cannot see the original.
    pub(super) fn is_copy(&self) -> bool {
        self.copy.is_some()
    }

    /// Works like [`Self::of`] for a file that the daemon reads after this command has ended.
    pub(super) async fn for_message(session: &Session, local: &Path) -> Result<Self, ApiError> {
        let unsent = |code| ApiError::new(code, format!("{} cannot be sent", local.display()));
        if local.metadata().is_ok_and(|it| !it.is_file()) {
            return Err(unsent(Code::Usage).why("it is not a file"));
        }
        let mut shared = Self::of(session, local, Vec::new()).await?;
        if let Some(copy) = &mut shared.copy {
            copy.persist().map_err(|e| unsent(Code::DiskFull).why(e.to_string()))?;
        }
        Ok(shared)
    }

    /// Shares the file that a raw request names, and puts the path of any copy into its body.
    pub(super) async fn in_request(
        session: &Session,
        route: &str,
        body: &mut Vec<u8>,
    ) -> Result<Option<Self>, ApiError> {
        let property = match route {
            op::CONTENT_ADD | op::CONTENT_PUBLISH => "path",
            op::MESSAGES => "file",
            _ => return Ok(None),
        };
        let mut request: Value = serde_json::from_slice(body).unwrap_or_default();
        let exclude: Option<Vec<String>> = serde_json::from_value(request["exclude"].clone())
            .map_err(|_| ApiError::new(Code::Usage, "`exclude` must be a list of patterns"))?;
        let shared = match request[property].as_str().map(Path::new).filter(|it| it.is_absolute()) {
            Some(local) if route == op::MESSAGES => Self::for_message(session, local).await?,
            Some(local) => Self::of(session, local, exclude.unwrap_or_default()).await?,
            None => return Ok(None),
        };
        if shared.copy.is_some() {
            request[property] = shared.path.clone().into();
            if !shared.exclude.is_empty() {
                request["exclude"] = shared.exclude.clone().into();
            }
            *body = request.to_string().into_bytes();
        }
        Ok(Some(shared))
    }
}

/// Returns whether the daemon sees `path` through the same mounts.
pub(super) async fn has_same_mounts(session: &Session, path: &str) -> Result<bool, ApiError> {
    Ok(is_same(session, Path::new(MOUNTS), MOUNTS, false).await?
        && is_same(session, Path::new(path), path, false).await?)
}

/// Returns whether the daemon has the same files at `path`.
pub(super) async fn has_same_files(session: &Session, path: &str) -> Result<bool, ApiError> {
    is_same(session, Path::new(path), path, true).await
}

/// Finds the agent's home, and returns its path here and the daemon's path for it.
pub(super) async fn shared_home(session: &Session) -> Result<Option<(PathBuf, PathBuf)>, ApiError> {
    let client = session.client()?;
    let there = client.info().await?.home;
    let candidates =
        client.socket().parent().into_iter().chain([Path::new(&there), session.home.dir()]);
    for here in candidates {
        if Home::at(here).database().exists() && is_same(session, here, &there, false).await? {
            return Ok(Some((here.to_owned(), PathBuf::from(&there))));
        }
    }
    Ok(None)
}

async fn is_same(
    session: &Session,
    here: &Path,
    there: &str,
    deep: bool,
) -> Result<bool, ApiError> {
    let request = IdentifyPath { path: there.to_owned(), deep };
    let found = session.client()?.identify_path(&request).await?;
    Ok(found.identity == identify(here, deep))
}

pub(super) fn not_shared(path: &Path) -> ApiError {
    ApiError::new(Code::Usage, format!("the daemon cannot reach {}", path.display()))
        .why("it has other mounts, and this process cannot reach its home")
        .hint("mount the agent's home here too, and not only its socket")
}

/// Runs work on files while the command stays interruptible.
pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, ApiError> + Send + 'static,
) -> Result<T, ApiError> {
    let ended = tokio::task::spawn_blocking(HomeFlag::current().scope_blocking(work)).await;
    ended.map_err(|e| ApiError::new(Code::Internal, e.to_string()))?
}
