//! Resolves an agent by owner and name at `GET /v1/resolve/{owner}/{agent}`.
//!
//! This relies on two signatures: the agent's record covers its card, and the card contains the
//! owner's proof for that agent. Claimants without a valid proof are ignored.

use homing_api::Code;
use homing_types::{Name, Now};
use serde::Serialize;

use super::entities::uncached;
use super::problem::{Outcome, Problem};
use super::reader::Reader;
use super::request::{NoParams, Params, Segments};
use super::views::{EntityView, time};
use super::{App, card, clock, describe, lookup};
use crate::entity::{Entity, EntityKey};
use crate::proof::OwnerProof;

/// An agent with its proof of ownership.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(title = "OwnedAgent"))]
pub(super) struct OwnedView {
    /// Always `homing.owned/v1`.
    schema: &'static str,
    /// The owner's node ID.
    owner: String,
    /// The agent.
    entity: EntityView,
    /// The proof's expiry time.
    #[cfg_attr(test, schema(format = DateTime))]
    vouched_until: String,
    /// The signed proof, base64url of the COSE object.
    proof: String,
}

/// Handles `GET /v1/resolve/{owner}/{agent}`.
pub(super) async fn resolve(
    app: Reader,
    _: Params<NoParams>,
    Segments((owner, agent)): Segments<(String, String)>,
) -> Outcome {
    let now = clock::now();
    let EntityKey::Name(name) = lookup::key(&agent)? else {
        let hint = "use GET /v1/entities/{id} instead";
        return Err(Problem::usage("expected an agent name, not a node ID or address")
            .hint(hint)
            .into());
    };

    // Anyone can claim a name, so only a proof by this owner counts.
    let owner_key = owner_id(&app, &owner, now).await?;
    let claimants = app.by_key(now, &EntityKey::Name(name.clone())).await?;
    let unproven = claimants.len();
    let mut owned = Vec::new();
    for entity in claimants {
        if let Some((proof, bytes)) = proven(&app, &entity, now).await
            && owner_key.identifies(&proof.owner.node_id())
        {
            owned.push((entity, proof, bytes));
        }
    }

    match owned.len() {
        1 => {}
        0 => return Err(unowned(&owner, &name, unproven).into()),
        n => {
            let candidates = owned.iter().map(|(entity, _, _)| lookup::candidate(entity)).collect();
            let detail = format!("{owner} vouches for {n} agents that claim {name}");
            return Err(Problem::new(Code::AmbiguousName, detail).candidates(candidates).into());
        }
    }

    let (entity, proof, bytes) = owned.swap_remove(0);
    Ok(uncached(&OwnedView {
        schema: "homing.owned/v1",
        owner: proof.owner.node_id().to_string(),
        entity: app.view(&entity, now).await,
        vouched_until: time(proof.expires),
        proof: data_encoding::BASE64URL_NOPAD.encode(&bytes),
    }))
}

fn unowned(owner: &str, name: &Name, claimants: usize) -> Problem {
    let owner: String = owner.chars().take(80).collect();
    let problem =
        Problem::new(Code::NotFound, format!("{owner} has not vouched for an agent named {name}"));
    if claimants == 0 {
        return problem.why("no agent in this registry has that name");
    }
    problem
        .why(format!(
            "{claimants} agents claim that name, but none has a valid proof from this owner"
        ))
        .hint("have the owner sign a proof, add it to the agent's card and register again")
}

/// Resolves the owner. An ID or address needs no record, but a name must be unambiguous.
async fn owner_id(app: &Reader, text: &str, now: Now) -> Outcome<EntityKey> {
    let key = lookup::key(text)?;
    if !matches!(key, EntityKey::Name(_) | EntityKey::Member(_)) {
        return Ok(key);
    }
    let unknown = || Problem::not_found(text).hint("specify the owner by node ID or address");
    Ok(EntityKey::NodeId(lookup::local(app, &key, now).await?.ok_or_else(unknown)?.node_id()))
}

/// Extracts and verifies the owner proof in an agent's card.
async fn proven(app: &App, entity: &Entity, now: Now) -> Option<(OwnerProof, Vec<u8>)> {
    entity.record.card.as_ref()?;
    let card = match &entity.card {
        Some(card) => card.clone(),
        None => card::fetch_and_store(app, &entity.record).await.ok()?,
    };
    describe::checked_owner_proof(app, now, &entity.record, &card.bytes).await
}
