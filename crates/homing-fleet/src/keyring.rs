//! The directory that holds fleet keys.
//!
//! ```text
//! NAME/key.json        the fleet key or a delegate key, in the format of identity.json
//! NAME/key.next.json   the new key during a rotation
//! NAME/ledger          every known notice, so that signing works offline
//! NAME/confirmations   the confirmations that this home has signed since the last rotation
//! NAME/dns-names       the DNS names that this home's tokens lead to
//! NAME/folded          the notices behind the snapshots that the fleet has not accepted yet
//! NAME/oidc-tokens     the hashes of the OIDC tokens that this home has accepted
//! NAME/policies        the policies that this home has seen
//! NAME/held-back       exists while a rotation or a dismissal waits for the fleet to be heard
//! NAME/policy.toml     the policy as it was written, with its comments
//! NAME/first-token     the creator's invitation, until its daemon has joined
//! ```

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use data_encoding::BASE64URL_NOPAD;
use homing_api::{ApiError, Code};
use homing_control::problem::fleet as problem;
use homing_home::home::Home;
use homing_home::identity_file;
use homing_os::{disk, text_file};
use homing_types::fleet::{Body, FleetError, Ledger, Notice};
use homing_types::{IdentityKey, Name, PublicKey, identity};
use zeroize::Zeroizing;

use crate::early_notices::withdraw_overruled;
use crate::key_limits::refusal;
use crate::signer::Signer;
use crate::{clock, losses, update};

const KEY: &str = "key.json";
const NEXT_KEY: &str = "key.next.json";
const HELD_BACK: &str = "held-back";
const LEDGER: &str = "ledger";
pub(crate) const POLICY: &str = "policy.toml";
pub(crate) const FIRST_TOKEN: &str = "first-token";

/// A directory with one subdirectory per fleet.
#[derive(Clone, Debug)]
pub struct Keyring {
    dir: PathBuf,
}

impl Keyring {
    /// Uses the directory `dir`, which need not exist yet.
    #[must_use]
    pub fn at(dir: impl Into<PathBuf>) -> Self {
        Self { dir: dir.into() }
    }

    /// Uses the `fleets` directory of a home.
    #[must_use]
    pub fn of(home: &Home) -> Self {
        Self::at(home.dir().join("fleets"))
    }

    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns the path of a fleet's signing key.
    #[must_use]
    pub fn key_file(&self, fleet: &Name) -> PathBuf {
        self.file(fleet, KEY)
    }

    /// Lists the subdirectories that hold a signing key, whatever their names.
    #[must_use]
    pub fn key_folders(&self) -> Vec<PathBuf> {
        self.folders_with(KEY).unwrap_or_default()
    }

    pub(crate) fn file(&self, fleet: &Name, file: &str) -> PathBuf {
        self.dir.join(fleet.as_str()).join(file)
    }

    /// Reads a file with one entry a line, which need not exist.
    pub(crate) fn read_list(&self, fleet: &Name, file: &str) -> Result<String, ApiError> {
        let path = self.file(fleet, file);
        match fs::read_to_string(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(String::new()),
            text => text.map_err(|error| problem::of_file(&path, &error)),
        }
    }

    /// Reads a list of notices, and skips any line that a crash has torn.
    pub(crate) fn listed_notices(&self, fleet: &Name, file: &str) -> Result<Vec<Notice>, ApiError> {
        let parse = |line: &str| Notice::parse(&BASE64URL_NOPAD.decode(line.as_bytes()).ok()?).ok();
        Ok(self.read_list(fleet, file)?.lines().filter_map(parse).collect())
    }

    /// Reads the ledger of every fleet.
    pub(crate) fn ledgers(&self) -> Result<Vec<Ledger>, ApiError> {
        self.ledgers_with(LEDGER)
    }

    /// Reads the ledgers that have not been published in full.
    pub(crate) fn held_back(&self) -> Result<Vec<Ledger>, ApiError> {
        self.ledgers_with(HELD_BACK)
    }

    pub(crate) fn set_held_back(&self, fleet: &Name, is_held_back: bool) -> Result<(), ApiError> {
        let path = self.file(fleet, HELD_BACK);
        if is_held_back {
            return write(&path, "");
        }
        // A mark that stays only causes another attempt.
        let _ = fs::remove_file(path);
        Ok(())
    }

    fn folders_with(&self, file: &str) -> Result<Vec<PathBuf>, ApiError> {
        let entries = match fs::read_dir(&self.dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries.map_err(|e| problem::of_file(&self.dir, &e))?,
        };
        Ok(entries.flatten().map(|it| it.path()).filter(|it| it.join(file).exists()).collect())
    }

    fn ledgers_with(&self, file: &str) -> Result<Vec<Ledger>, ApiError> {
        let folders = self.folders_with(file)?;
        let names = folders.iter().filter_map(|it| it.file_name()?.to_str()?.parse::<Name>().ok());
        names.filter_map(|name| self.ledger(&name).transpose()).collect()
    }

    fn ledger(&self, fleet: &Name) -> Result<Option<Ledger>, ApiError> {
        let path = self.file(fleet, LEDGER);
        if !path.exists() {
            return Ok(None);
        }
        let text = text_file::read(&path, update::BYTES_MAX).map_err(|e| ApiError::from(&e))?;
        let damaged = |e| ApiError { message: format!("{} is damaged", path.display()), ..e };
        update::ledger(&text).map(Some).map_err(damaged)
    }

    /// Returns whether there is a key that the fleet currently accepts.
    pub(crate) fn can_sign(&self, ledger: &Ledger) -> bool {
        self.public_key(ledger).is_some_and(|key| ledger.accepts_signer(key))
    }

    /// Returns the name of the delegate whose key is stored for a fleet, or `None` for any other key.
    #[must_use]
    pub fn delegate_name(&self, fleet: &Name) -> Option<Name> {
        let ledger = self.ledger(fleet).ok()??;
        delegate_name(&ledger, self.public_key(&ledger)?)
    }

    /// Returns the public half of the key that is stored under the fleet's name.
    pub(crate) fn public_key(&self, ledger: &Ledger) -> Option<PublicKey> {
        self.key(ledger.name()).ok().map(|key| key.public())
    }

    pub(crate) fn key(&self, fleet: &Name) -> Result<IdentityKey, ApiError> {
        identity_file::load(&self.key_file(fleet)).map_err(|e| ApiError::from(&e))
    }

    /// Stores a key with its ledger, atomically and without overwriting another key.
    pub(crate) fn add(&self, key: &IdentityKey, ledger: &Ledger) -> Result<(), ApiError> {
        let target = self.dir.join(ledger.name().as_str());
        if self.key_file(ledger.name()).exists() {
            let message = format!("a key for fleet {} already exists", ledger.name());
            return Err(ApiError::new(Code::AlreadyExists, message)
                .hint(format!("to replace it, move {} away first", target.display())));
        }
        let failed = |error| problem::of_file(&target, &error);
        DirBuilder::new().recursive(true).mode(0o700).create(&self.dir).map_err(failed)?;
        let draft = tempfile::tempdir_in(&self.dir).map_err(failed)?;
        identity_file::create(&draft.path().join(KEY), key).map_err(|e| ApiError::from(&e))?;
        write(&draft.path().join(LEDGER), &update::encode(ledger.notices()))?;
        fs::rename(draft.path(), &target).map_err(failed)?;
        File::open(&self.dir).and_then(|dir| dir.sync_all()).map_err(failed)
    }

    /// Stores a key in place of a delegate key that its `ledger` or the `known` one has revoked, or
    /// else as a new one.
    pub(crate) fn import(
        &self,
        key: &IdentityKey,
        ledger: &Ledger,
        known: &Ledger,
    ) -> Result<(), ApiError> {
        let fleet = ledger.name();
        if self.ledger(fleet)?.is_none_or(|stored| stored.id() != ledger.id()) {
            return self.add(key, ledger);
        }
        let _lock = self.lock_directory(fleet)?;
        let mut latest = known.clone();
        latest.merge(clock::wall(), ledger.notices().cloned().collect());
        // Any other key may be the only copy of one that is still needed.
        let is_revoked = |old| losses::is_dismissed(&latest, old) && old != latest.root();
        if !(self.public_key(ledger).is_some_and(is_revoked) && latest.accepts_signer(key.public()))
        {
            return self.add(key, ledger);
        }
        write(&self.key_file(fleet), &Zeroizing::new(identity::to_json(key)))
    }

    /// Signs the notice that `body` builds from the latest ledger, and stores the result.
    pub(crate) fn sign(
        &self,
        ledger: &mut Ledger,
        body: impl FnOnce(&Ledger) -> Body,
    ) -> Result<(), ApiError> {
        self.edit(ledger, |signer| signer.sign(body))
    }

    /// Changes the latest ledger under the lock, and stores the result unless the change fails.
    pub(crate) fn edit<T>(
        &self,
        ledger: &mut Ledger,
        change: impl FnOnce(&mut Signer<'_>) -> Result<T, FleetError>,
    ) -> Result<T, ApiError> {
        let _lock = self.lock(ledger)?;
        self.edit_locked(ledger, change)
    }

    /// Works like [`Self::edit`] on a copy of the ledger, and stores nothing.
    pub(crate) fn rehearse<T>(
        &self,
        copy: &mut Ledger,
        change: impl FnOnce(&mut Signer<'_>) -> Result<T, FleetError>,
    ) -> Result<T, ApiError> {
        let key = self.key(copy.name())?;
        let mut signer = Signer::new(copy, &key);
        change(&mut signer).map_err(|error| refusal(signer.ledger, key.public(), &error))
    }

    /// Replaces the fleet key. The new key is saved before the notice that announces it.
    pub(crate) fn rotate(&self, ledger: &mut Ledger) -> Result<(), ApiError> {
        let _lock = self.lock(ledger)?;
        // The daemon may have confirmed members since the rotation was planned.
        let retention = ledger.retention(self.confirmations(ledger)?.into_iter());
        self.edit_locked(ledger, |signer| signer.sign_all(retention))?;
        let key = identity_file::generate();
        let next = self.file(ledger.name(), NEXT_KEY);
        identity_file::create(&next, &key).map_err(|e| ApiError::from(&e))?;
        self.edit_locked(ledger, |signer| signer.sign(|ledger| ledger.rotation(key.public())))?;
        self.finish_rotation(ledger)?;
        self.forget_confirmations(ledger.name());
        Ok(())
    }

    /// Merges `ledger` with the stored copy, in both directions.
    pub(crate) fn merge(&self, ledger: &mut Ledger) -> Result<(), ApiError> {
        let _lock = self.lock(ledger)?;
        self.save(ledger)
    }

    fn edit_locked<T>(
        &self,
        ledger: &mut Ledger,
        change: impl FnOnce(&mut Signer<'_>) -> Result<T, FleetError>,
    ) -> Result<T, ApiError> {
        let result = self.with_signer(ledger, change)?;
        self.save(ledger).map(|()| result)
    }

    fn with_signer<T>(
        &self,
        ledger: &mut Ledger,
        change: impl FnOnce(&mut Signer<'_>) -> Result<T, FleetError>,
    ) -> Result<T, ApiError> {
        let name = ledger.name().clone();
        let key = self.key(&name)?;
        let mut signer = Signer::new(ledger, &key);
        let result = change(&mut signer).map_err(|e| refusal(signer.ledger, key.public(), &e))?;
        self.record_folded(&name, &signer.folded)?;
        Ok(result)
    }

    fn save(&self, ledger: &Ledger) -> Result<(), ApiError> {
        self.remember_policies(ledger)?;
        let path = self.file(ledger.name(), LEDGER);
        let text = update::encode(ledger.notices());
        if fs::read(&path).is_ok_and(|stored| stored == text.as_bytes()) {
            return Ok(());
        }
        write(&path, &text)
    }

    /// Locks out other signers, and adds what they have stored to `ledger`.
    fn lock(&self, ledger: &mut Ledger) -> Result<File, ApiError> {
        let name = ledger.name().clone();
        let no_key = || problem::no_key(&name, &self.key_file(&name));
        if !self.key_file(&name).exists() {
            return Err(no_key());
        }
        let lock = self.lock_directory(&name)?;
        let stored = self.ledger(&name)?.unwrap_or_else(|| ledger.clone());
        if stored.id() != ledger.id() {
            return Err(no_key());
        }
        // The merge drops a policy that has been replaced.
        self.remember_policies(&stored)?;
        withdraw_overruled(ledger, &stored);
        ledger.merge(clock::wall(), stored.notices().cloned().collect());
        self.finish_rotation(ledger)?;
        // What did not fit needs a compaction, and so the key that the rotation has left.
        self.with_signer(ledger, |signer| signer.merge(&stored))?;
        Ok(lock)
    }

    pub(crate) fn lock_directory(&self, fleet: &Name) -> Result<File, ApiError> {
        let dir = self.dir.join(fleet.as_str());
        let lock = File::open(&dir).and_then(|file| file.lock().map(|()| file));
        lock.map_err(|e| problem::of_file(&dir, &e))
    }

    /// Adopts a pending key if the ledger refers to it, and otherwise discards it.
    fn finish_rotation(&self, ledger: &Ledger) -> Result<(), ApiError> {
        let next = self.file(ledger.name(), NEXT_KEY);
        if !next.exists() {
            return Ok(());
        }
        let key = identity_file::load(&next).map_err(|e| ApiError::from(&e))?;
        let finished = match key.public() == ledger.root() {
            true => fs::rename(&next, self.key_file(ledger.name())),
            false => fs::remove_file(&next),
        };
        finished.map_err(|e| problem::of_file(&next, &e))
    }
}

/// Replaces a private file atomically.
pub(crate) fn write(path: &Path, text: &str) -> Result<(), ApiError> {
    disk::replace_file(path, text.as_bytes()).map_err(|e| problem::of_file(path, &e))
}

/// Returns the name of a present or revoked delegate.
pub(crate) fn delegate_name(ledger: &Ledger, wanted: PublicKey) -> Option<Name> {
    ledger.authority().find_map(|notice| match notice.body() {
        Body::Delegation { key, name }
        | Body::Confirmer { key, name, .. }
        | Body::Inviter { key, name, .. }
            if *key == wanted =>
        {
            Some(name.clone())
        }
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use homing_types::fleet::{Action, FleetId, Invitation, Membership, Notice, Policy, Terms};

    use super::*;

    fn next_policy(ledger: &Ledger) -> Body {
        ledger.next_policy(Policy::new(Action::Deny))
    }

    fn fleet(keyring: &Keyring) -> Ledger {
        let key = IdentityKey::from_seed([1; 32]);
        let mut ledger = Ledger::new(FleetId(key.public()), "research".parse().unwrap());
        ledger.sign(clock::wall(), &key, next_policy(&ledger)).unwrap();
        keyring.add(&key, &ledger).unwrap();
        ledger
    }

    #[test]
    fn an_interrupted_rotation_leaves_a_working_key() {
        for notice_saved in [false, true] {
            let dir = tempfile::tempdir().unwrap();
            let keyring = Keyring::at(dir.path());
            let mut ledger = fleet(&keyring);
            let next = IdentityKey::from_seed([2; 32]);
            identity_file::create(&keyring.file(ledger.name(), NEXT_KEY), &next).unwrap();
            if notice_saved {
                let rotation = vec![ledger.rotation(next.public())];
                keyring.edit_locked(&mut ledger.clone(), |s| s.sign_all(rotation)).unwrap();
            }
            keyring.sign(&mut ledger, next_policy).unwrap();
            assert_eq!(ledger.root() == next.public(), notice_saved);
            assert!(!keyring.file(ledger.name(), NEXT_KEY).exists());
        }
    }

    #[test]
    fn a_rotation_empties_the_list_of_confirmations_and_keeps_them_valid() {
        let dir = tempfile::tempdir().unwrap();
        let keyring = Keyring::at(dir.path());
        let mut ledger = fleet(&keyring);
        let member = IdentityKey::from_seed([3; 32]);
        let confirmation = confirm(&keyring, &mut ledger, &member);
        assert_eq!(keyring.confirmations(&ledger).unwrap(), [confirmation.id()]);

        // The second rotation has only the ledger to go by.
        for _ in 0..2 {
            keyring.rotate(&mut ledger).unwrap();
            assert!(!keyring.file(ledger.name(), "confirmations").exists());
            let stored = keyring.ledgers().unwrap().remove(0);
            stored.check_standing(member.node_id(), &confirmation).unwrap();
        }
    }

    #[test]
    fn a_confirmation_outlasts_a_rotation_during_its_members_removal() {
        let dir = tempfile::tempdir().unwrap();
        let keyring = Keyring::at(dir.path());
        let mut ledger = fleet(&keyring);
        let member = IdentityKey::from_seed([3; 32]);
        let confirmation = confirm(&keyring, &mut ledger, &member);
        let members = vec![member.node_id()];
        keyring.sign(&mut ledger, |_| Body::Exclusion { members: members.clone() }).unwrap();
        keyring.rotate(&mut ledger).unwrap();
        assert!(ledger.check_standing(member.node_id(), &confirmation).is_err());
        keyring.sign(&mut ledger, |_| Body::Readmission { members }).unwrap();
        ledger.check_standing(member.node_id(), &confirmation).unwrap();
    }

    /// Invites a member, and records its confirmation.
    fn confirm(keyring: &Keyring, ledger: &mut Ledger, member: &IdentityKey) -> Notice {
        let now = clock::wall();
        let key = keyring.key(ledger.name()).unwrap();
        let secret = IdentityKey::from_seed([4; 32]);
        let mut invitation =
            Invitation::new(secret.public(), now.after(Duration::from_secs(86_400)));
        invitation.lasting = Some(true);
        let terms = Terms::new(now, member.public(), &invitation);
        let notice = ledger.sign(now, &key, Body::Invitation(invitation)).unwrap();
        let membership = Membership::issue(now, member, &notice, &secret, terms).unwrap();
        let confirmation = ledger.confirm(now, &key, &membership).unwrap();
        keyring.record_confirmations(ledger.name(), std::slice::from_ref(&confirmation)).unwrap();
        confirmation
    }

    #[test]
    fn concurrent_signers_build_on_each_other() {
        let dir = tempfile::tempdir().unwrap();
        let keyring = Keyring::at(dir.path());
        let ledger = fleet(&keyring);
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| keyring.sign(&mut ledger.clone(), next_policy).unwrap());
            }
        });
        assert_eq!(keyring.ledgers().unwrap()[0].policy().unwrap().0, 5);
    }
}
