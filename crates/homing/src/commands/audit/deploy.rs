//! `homing audit anchor deploy`: deploys the contract with the configured chain and account.

use homing_api::{ApiError, Code, HOMING};
use homing_home::config::{AnchorConfig, AnchorKind};

use crate::commands::Outcome;
use crate::session::Session;

pub(super) async fn run(session: &Session, config: &AnchorConfig) -> Outcome {
    if config.kind != AnchorKind::Evm {
        let text = "cannot deploy a contract while audit.anchor.kind is rfc3161";
        return Err(ApiError::new(Code::ConfigInvalid, text)
            .hint(format!("{HOMING} config set audit.anchor.kind evm")));
    }
    if let Some(contract) = config.contract {
        let address = hex(&contract);
        let text = format!("audit.anchor.contract is already set to {address}");
        return Err(ApiError::new(Code::AlreadyExists, text).hint(format!(
            "to deploy a new one: {HOMING} config set audit.anchor.contract --unset"
        )));
    }
    deployed(session, config).await
}

fn hex(bytes: &[u8]) -> String {
    format!("0x{}", data_encoding::HEXLOWER.encode(bytes))
}

async fn deployed(session: &Session, config: &AnchorConfig) -> Outcome {
    let on_sent = |contract: [u8; 20]| {
        crate::output::inform(&format!(
            "sent; waiting for the block with contract {}",
            hex(&contract)
        ));
    };
    let done = homing_audit::anchoring::deploy_telling(config, on_sent).await;
    let done = done.map_err(|error| super::anchor::failed(&error))?;
    let (contract, account) = (hex(&done.contract), hex(&done.account));
    let (transaction, block) = (hex(&done.transaction), done.block);
    let result = serde_json::json!({
        "schema": "homing.audit_contract/v1", "contract": contract, "chain_id": config.chain_id,
        "account": account, "transaction": transaction, "block": block, "gas": done.gas,
    });
    let text = crate::render::fields(&[
        ("contract", contract.clone()),
        ("chain", config.chain_id.to_string()),
        ("paid by", account),
        ("transaction", format!("{transaction} in block {block}")),
        ("gas", done.gas.to_string()),
    ]);
    session.out.result(&result, || vec![contract.clone()], || text);
    crate::output::inform(&format!("next: {HOMING} config set audit.anchor.contract {contract}"));
    Ok(crate::commands::OK)
}
