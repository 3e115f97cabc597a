//! Signs again what was signed while the clock was ahead, and that no node has accepted.

use homing_api::{ApiError, HOMING, words};
use homing_types::fleet::{Body, Ledger, Notice};

use crate::admin::Admin;
use crate::clock;
use crate::desk::client::Desk;
use crate::early_notices::{is_early, is_overruled, is_overtaken};

impl Admin<'_> {
    /// Replaces the notices that the relays refuse for their date. `theirs` is what the fleet has.
    pub(crate) fn sign_early_again(
        &self,
        ledger: &mut Ledger,
        theirs: &Ledger,
        desks: &[Desk],
    ) -> Result<(), ApiError> {
        let is_refused = |notice: &Notice| {
            is_early(notice) && desks.iter().all(|desk| !desk.ledger.contains(notice.id()))
        };
        if !ledger.notices().any(is_refused) {
            return Ok(());
        }
        // The keyring takes out what the fleet has overruled.
        self.keyring.merge(ledger)?;
        let mut early: Vec<_> = ledger.notices().filter(|it| is_refused(it)).cloned().collect();
        let has_snapshot = early.iter().any(is_snapshot);
        let folded = if has_snapshot { self.keyring.folded(ledger.name())? } else { Vec::new() };
        let mut unfolded = Ledger::new(ledger.id(), ledger.name().clone());
        unfolded.merge(clock::wall(), folded.clone());
        early.extend(folded.into_iter().filter(|it| {
            is_refused(it) && !ledger.contains(it.id()) && !is_overruled(it, &unfolded, theirs)
        }));
        early.retain(|it| !is_snapshot(it));
        ledger.withdraw(is_refused);
        // A restored backup can hold a policy that has been signed again, and replaced since.
        let overtaken = early.extract_if(.., |it| is_overtaken(it, theirs)).count();
        let dropped = self.keyring.edit(ledger, |signer| {
            signer.merge(theirs)?;
            // A rotation after the snapshot has kept that, and not the notices behind it.
            signer.make_good(&unfolded, &[])?;
            signer.sign_again(&early)
        })?;
        self.keyring.forget_folded(ledger.name());

        let notes = &mut self.delivery.lock().notes;
        if early.len() > dropped {
            let changes = words::count(early.len() - dropped, "change");
            notes.push(format!(
                "signed {changes} again, which the fleet had refused for a fast clock"
            ));
        }
        if has_snapshot {
            notes.push("undid a compaction that was dated by a fast clock".to_owned());
        }
        if overtaken > 0 {
            notes.push(format!(
                "dropped a policy that was dated by a fast clock, because the fleet has got another \
                 since; see {HOMING} fleet log"
            ));
        }
        if dropped > 0 {
            let invitations = words::count(dropped, "invitation or extension");
            notes.push(format!(
                "dropped {invitations} that was dated by a fast clock; create it again"
            ));
        }
        Ok(())
    }
}

fn is_snapshot(notice: &Notice) -> bool {
    matches!(notice.body(), Body::Snapshot(_))
}
