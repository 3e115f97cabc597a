//! Reads what `homing key restore` is given: a backup, a key, a root, or a copied directory.

use std::path::Path;

use homing_api::hint::shell_path;
use homing_api::{ApiError, Code, HOMING};
use homing_fleet::update;
use homing_home::backup::{AGENT, Backup, Files, IDENTITY};
use homing_home::identity_file::{self, IdentityFileError};
use homing_types::{Name, RootKey};
use zeroize::Zeroizing;

use super::encryption::{self, UnlockArgs};
use super::{machine, merge, root, words};
use crate::session::{Session, api_error};

/// What is to be restored.
pub(super) enum Source {
    Keys(Backup),
    /// The root of a protected agent, from its words or the file of `key protect`.
    Root(Box<RootKey>),
}

pub(super) fn read(
    path: &Path,
    fleet: Option<&Name>,
    unlock: &UnlockArgs,
    session: &Session,
) -> Result<Source, ApiError> {
    if path.is_dir() {
        return read_directory(path, unlock, session);
    }

    let mut bytes = root::read_or_ask(path)?;
    let is_encrypted = encryption::is_encrypted(&bytes);
    if is_encrypted {
        bytes = unlock.read()?.decrypt(&bytes)?;
    }

    if let Some(backup) = Backup::decode(&bytes) {
        if fleet.is_some() {
            return Err(
                ApiError::new(Code::Usage, "a backup names its fleets itself").hint("omit --fleet")
            );
        }
        let failed = |source| api_error(IdentityFileError::Backup { path: path.into(), source });
        return backup.map(Source::Keys).map_err(failed);
    }

    if let (Some(fleet), Some(ledger)) = (fleet, merge::ledger_of(&bytes)) {
        if ledger.name() != fleet {
            let message = format!("this is the ledger of fleet {}, not {fleet}", ledger.name());
            return Err(ApiError::new(Code::Usage, message).hint("check --fleet"));
        }
        let text = update::encode(ledger.notices());
        let bytes = Zeroizing::new(text.into_bytes());
        return Ok(of_files([(format!("fleets/{fleet}/ledger"), bytes)].into()));
    }

    let key = match identity_file::parse(path, &bytes) {
        Ok(key) => key,
        Err(error) => {
            let text = homing_home::pasted::plain(&bytes);
            if text.contains("homingupdate1") {
                return Err(ApiError::new(Code::Usage, "this is a delegate key or a fleet update")
                    .hint(format!("{HOMING} fleet import {}", shell_path(path))));
            }
            if fleet.is_some() || !words::resembles(&text) {
                return Err(api_error(error).hint("give the file that `key backup` wrote"));
            }
            return words::parse(&text, super::home_owner(session)).map(Box::new).map(Source::Root);
        }
    };

    // A fleet's key has the format of an identity, so only its place tells them apart.
    if fleet.is_some() || path.ends_with("key.json") {
        return read_fleet_key(path, fleet, machine::text_of(&key));
    }

    let root = RootKey::of(&key).filter(|_| is_encrypted);
    Ok(root.map(Box::new).map_or_else(|| Source::Keys(Backup::of(&key)), Source::Root))
}

fn of_files(files: Files) -> Source {
    Source::Keys(Backup { homes: [(AGENT.to_owned(), files)].into() })
}

fn read_fleet_key(
    path: &Path,
    fleet: Option<&Name>,
    key: Zeroizing<Vec<u8>>,
) -> Result<Source, ApiError> {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.into());
    let ledger = root::read_backup(&path.with_file_name("ledger")).ok();
    let dir = path.parent().filter(|dir| dir.parent().is_some_and(|it| it.ends_with("fleets")));
    let name = fleet.cloned().or_else(|| Some(merge::ledger_of(ledger.as_ref()?)?.name().clone()));
    let name = name.or_else(|| dir?.file_name()?.to_str()?.parse().ok()).ok_or_else(|| {
        ApiError::new(Code::Usage, "key.json does not say which fleet it belongs to").hint(format!(
            "add --fleet NAME; if it is an agent's key: {HOMING} key import {}",
            shell_path(&path)
        ))
    })?;
    let mut files = Files::from([(format!("fleets/{name}/key.json"), key)]);
    let ledger = ledger.filter(|it| merge::ledger_of(it).is_some_and(|it| *it.name() == name));
    files.extend(ledger.map(|bytes| (format!("fleets/{name}/ledger"), bytes)));
    Ok(of_files(files))
}

/// Reads the directory of a backup, or a copy of a home, of its `fleets` or of one fleet.
fn read_directory(dir: &Path, unlock: &UnlockArgs, session: &Session) -> Result<Source, ApiError> {
    let names = ["keys.age", "keys.json", IDENTITY];
    let found: Vec<_> = names.into_iter().filter(|name| dir.join(name).is_file()).collect();
    let mut files = machine::read_rest(dir)?;
    match found.as_slice() {
        [] => {}
        [IDENTITY] if !files.is_empty() => {
            let key = identity_file::load_for_import(&dir.join(IDENTITY)).map_err(api_error)?;
            files.insert(IDENTITY.to_owned(), machine::text_of(&key));
            // The identity may be a backup that has more than the directories beside it.
            if Backup::decode(&root::read_backup(&dir.join(IDENTITY))?).is_some() {
                return Err(several(dir, &[IDENTITY, "fleets"]));
            }
        }
        [name] if files.is_empty() => return read(&dir.join(name), None, unlock, session),
        _ => return Err(several(dir, &found)),
    }

    // Without a home or a backup, this is the folder of one fleet, or a folder of such folders.
    let ledger = || merge::ledger_of(&root::read_backup(&dir.join("ledger")).ok()?);
    if files.is_empty() && dir.join("key.json").is_file() {
        let Some(ledger) = ledger() else {
            return read(&dir.join("key.json"), None, unlock, session);
        };
        machine::read_tree(dir, &format!("fleets/{}", ledger.name()), &mut files)?;
    } else if files.is_empty() {
        for (name, dir) in machine::fleet_dirs(dir)? {
            if dir.join("key.json").is_file() && dir.join("ledger").is_file() {
                machine::read_tree(&dir, &format!("fleets/{name}"), &mut files)?;
            }
        }
    }

    if files.is_empty() {
        return Err(ApiError::new(Code::NotFound, format!("{} has no backup", dir.display()))
            .hint("give the backup's file"));
    }
    Ok(of_files(files))
}

fn several(dir: &Path, names: &[&str]) -> ApiError {
    ApiError::new(Code::Usage, format!("{} has more than one backup", dir.display()))
        .why(format!("it has {}", names.join(", ")))
        .hint("give the one that you mean")
}
