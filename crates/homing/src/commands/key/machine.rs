//! Reads the keys of this machine: those of the agent's home, and of the homes of roles beside it.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use homing_api::ApiError;
use homing_home::backup::{self, AGENT, Backup, CERTIFICATE, Files, IDENTITY, ROLES};
use homing_home::home::Home;
use homing_home::{identity_file, reminder};
use homing_os::text_file::TextFileError;
use homing_types::{IdentityKey, identity};
use zeroize::Zeroizing;

use super::elsewhere::Elsewhere;
use super::root;
use crate::session::{Session, api_error};

/// How deep a fleet's directory may be. It ends a loop of symbolic links.
const DEPTH_MAX: usize = 8;

/// A home, and where its identity is.
pub(super) struct Place {
    pub(super) role: String,
    pub(super) home: Home,
    pub(super) identity: PathBuf,
}

impl Place {
    /// Returns the session's own home.
    pub(super) async fn own(session: &Session, role: &str) -> Result<Self, ApiError> {
        let identity = session.identity_file().await?;
        Ok(Self { role: role.to_owned(), home: session.home.clone(), identity })
    }

    /// Returns the home that `role` has beside the session's.
    pub(super) async fn beside(session: &Session, role: &str) -> Result<Self, ApiError> {
        Self::own(&session.with_home(reminder::home_of(&session.home, role)), role).await
    }

    /// Keeps signers out of the fleets' directories until the result is dropped.
    pub(super) fn lock(&self) -> Result<Vec<File>, ApiError> {
        let mut dirs: Vec<_> = fleet_dirs(&self.home.dir().join("fleets"))?
            .into_iter()
            .map(|(_, dir)| dir.canonicalize().unwrap_or(dir))
            .collect();
        // A second lock on the same directory would wait for the first.
        dirs.sort();
        dirs.dedup();
        dirs.iter().map(|dir| lock(dir)).collect()
    }

    /// Reads the keys, and the files that belong to them.
    pub(super) fn read(&self) -> Result<Files, ApiError> {
        let mut files = read_rest(self.home.dir())?;
        if self.identity.symlink_metadata().is_ok() {
            files.insert(IDENTITY.to_owned(), text_of(&super::load(&self.identity)?));
        }
        Ok(files)
    }
}

/// Keeps signers out of a fleet's directory until the result is dropped.
pub(super) fn lock(dir: &Path) -> Result<File, ApiError> {
    let locked = File::open(dir).and_then(|file| file.lock().map(|()| file));
    locked.map_err(|error| unreadable(dir, error))
}

/// Reads every home that has a key. Fails if there is none, or if a key cannot be used.
pub(super) async fn read(session: &Session) -> Result<(Vec<Place>, Backup), ApiError> {
    let mut places = vec![Place::own(session, AGENT).await?];
    for role in ROLES {
        if reminder::home_of(&session.home, role).dir().is_dir() {
            places.push(Place::beside(session, role).await?);
        }
    }

    let mut all = Backup::default();
    for place in &mut places {
        let mut files = place.lock().and_then(|_locks| place.read())?;
        Elsewhere::read(&place.home)?.add_to(&mut files)?;
        // A damaged fleet key fails here, and not on the day when the backup is needed.
        for (path, bytes) in files.iter().filter(|(path, _)| path.ends_with("/key.json")) {
            identity_file::parse(&place.home.dir().join(path), bytes).map_err(api_error)?;
        }

        // With `--home ~/.homing-relay`, the keys must still return to the relay's home.
        if files.len() > 1 && place.home.dir().ends_with(".homing-relay") {
            "relay".clone_into(&mut place.role);
        }
        if !files.is_empty() {
            all.homes.insert(place.role.clone(), files);
        }
    }

    // Without any key, loading the agent's gives the error that says what is missing.
    if all.homes.is_empty() {
        super::load(&places[0].identity)?;
    }
    places.retain(|place| all.homes.contains_key(&place.role));
    Ok((places, all))
}

/// Returns the contents of the key's file.
pub(super) fn text_of(key: &IdentityKey) -> Zeroizing<Vec<u8>> {
    Zeroizing::new(identity::to_json(key).into_bytes())
}

/// Reads what the home at `dir` has besides its identity.
pub(super) fn read_rest(dir: &Path) -> Result<Files, ApiError> {
    let mut files = read_fleets(&dir.join("fleets"))?;
    let certificate = dir.join(CERTIFICATE);
    if certificate.try_exists().map_err(|error| unreadable(&certificate, error))? {
        files.insert(CERTIFICATE.to_owned(), root::read_backup(&certificate)?);
    }
    Ok(files)
}

/// Reads a directory that has one directory for each fleet.
fn read_fleets(dir: &Path) -> Result<Files, ApiError> {
    let mut files = Files::new();
    for (name, dir) in fleet_dirs(dir)? {
        read_tree(&dir, &format!("fleets/{name}"), &mut files)?;
    }
    Ok(files)
}

/// Adds the files below `dir` to `files`, under `prefix`.
pub(super) fn read_tree(dir: &Path, prefix: &str, files: &mut Files) -> Result<(), ApiError> {
    if prefix.split('/').count() > DEPTH_MAX {
        return Err(unreadable(dir, io::Error::other("its directories are nested too deeply")));
    }
    for (name, path) in entries(dir)? {
        let is_draft = name.starts_with('.') && path.extension().is_some_and(|it| it == "tmp");
        let name = format!("{prefix}/{name}");
        if path.is_dir() {
            read_tree(&path, &name, files)?;
        } else if !is_draft && (path.is_file() || !path.exists()) {
            // A link that leads nowhere is an error, because it may stand for a key.
            files.insert(name, root::read_backup(&path)?);
        }
    }
    Ok(())
}

/// Lists the directories in `dir` that may belong to a fleet, with their names.
pub(super) fn fleet_dirs(dir: &Path) -> Result<Vec<(String, PathBuf)>, ApiError> {
    let mut dirs = entries(dir)?;
    dirs.retain(|(name, path)| backup::is_fleet_name(name) && path.is_dir());
    Ok(dirs)
}

fn entries(dir: &Path) -> Result<Vec<(String, PathBuf)>, ApiError> {
    let named = |entry: fs::DirEntry| (entry.file_name().to_string_lossy().into(), entry.path());
    match fs::read_dir(dir).and_then(|list| list.map(|entry| entry.map(named)).collect()) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        entries => entries.map_err(|error| unreadable(dir, error)),
    }
}

fn unreadable(path: &Path, source: io::Error) -> ApiError {
    api_error(TextFileError::Read { path: path.into(), source })
}
