//! A development chain with the contract deployed, driven without Homing's own client.

use alloy_primitives::{Address, B256, Bytes, Log, U256};
use alloy_sol_types::SolCall;
use homing_anchor::evm::creation_code;
use homing_testing::anvil::{self, Anvil, number};
use homing_testing::until;
use serde_json::{Value, from_value, json};

pub(crate) use source::HomingAnchor;

mod source {
    #![allow(clippy::all, reason = "written by a macro")]
    alloy_sol_types::sol!("../../contracts/HomingAnchor.sol");
}

/// The timestamp of all test updates.
pub(crate) const TIME_MS: u64 = 1_795_230_000_000;

/// Just below the most that EIP-7825 allows in one transaction.
const GAS_LIMIT: u64 = 16_000_000;

pub(crate) struct Machine {
    chain: Anvil,
    contract: Address,
    pub(crate) deployed: Bytes,
    pub(crate) deploy_gas: u64,
}

/// The result of a successful transaction.
pub(crate) struct Did {
    pub(crate) logs: Vec<Log>,
    pub(crate) gas: u64,
}

impl Machine {
    /// Deploys the contract on a new chain, or reports a skipped test.
    pub(crate) fn with_contract() -> Option<Self> {
        let chain = Anvil::start_with(&anvil::binary("the contract")?, &["--auto-impersonate"]);
        let mut machine =
            Self { chain, contract: Address::ZERO, deployed: Bytes::new(), deploy_gas: 0 };
        let receipt = machine.run(machine.account(0xff), None, creation_code());
        assert_eq!(receipt["status"], "0x1", "the contract was not created: {receipt}");
        machine.deploy_gas = number(&receipt["gasUsed"]);
        machine.contract = from_value(receipt["contractAddress"].clone()).unwrap();
        let code = machine.chain.ask("eth_getCode", json!([machine.contract, "latest"]));
        machine.deployed = from_value(code).unwrap();
        Some(machine)
    }

    /// Creates a funded account.
    pub(crate) fn account(&self, number: u8) -> Address {
        let address = Address::repeat_byte(number);
        self.chain.ask("anvil_setBalance", json!([address, U256::from(10_u128.pow(20))]));
        address
    }

    /// Calls the contract and returns the receipt as `Err` if it reverts.
    pub(crate) fn call(&self, from: Address, input: Bytes) -> Result<Did, Value> {
        let receipt = self.run(from, Some(self.contract), input);
        let gas = number(&receipt["gasUsed"]);
        if receipt["status"] == "0x1" {
            return Ok(Did { logs: from_value(receipt["logs"].clone()).unwrap(), gas });
        }
        // A revert returns the remaining gas; an invalid instruction uses it up.
        assert!(gas < GAS_LIMIT, "halted: {receipt}");
        Err(receipt)
    }

    /// Returns the stored size and root prefix.
    pub(crate) fn tip(&self, owner: Address, origin: [u8; 32]) -> (u64, [u8; 24]) {
        let input = HomingAnchor::tipCall { owner, origin: B256::from(origin) }.abi_encode();
        let call = json!({ "to": self.contract, "data": Bytes::from(input) });
        let output: Bytes =
            from_value(self.chain.ask("eth_call", json!([call, "latest"]))).unwrap();
        let tip = HomingAnchor::tipCall::abi_decode_returns(&output).expect("two values");
        (tip.size, tip.rootStart.0)
    }

    /// Mines a transaction and returns its receipt.
    fn run(&self, from: Address, to: Option<Address>, data: Bytes) -> Value {
        let gas = U256::from(GAS_LIMIT);
        let transaction = json!({ "from": from, "to": to, "data": data, "gas": gas });
        let hash = self.chain.ask("eth_sendTransaction", json!([transaction]));
        let receipt = || self.chain.ask("eth_getTransactionReceipt", json!([hash]));
        until("the transaction is mined", || Some(receipt()).filter(Value::is_object))
    }
}

pub(crate) fn anchor(origin: [u8; 32], size: u64, root: [u8; 32]) -> Bytes {
    HomingAnchor::anchorCall { origin: B256::from(origin), size, root: root.into() }
        .abi_encode()
        .into()
}

/// Builds `count` updates from `first`; update n changes `[n + 1; 32]` to `[n + 2; 32]`.
pub(crate) fn update(origin: [u8; 32], first: u64, count: usize) -> Bytes {
    let updates = (0..count).map(|i| HomingAnchor::Update {
        previous: B256::repeat_byte((i as u8).wrapping_add(1)),
        current: B256::repeat_byte((i as u8).wrapping_add(2)),
        time: U256::from(TIME_MS),
        signatureR: B256::repeat_byte(0xee),
        signatureS: B256::repeat_byte(0xee),
    });
    HomingAnchor::updateCall { origin: origin.into(), first, updates: updates.collect() }
        .abi_encode()
        .into()
}
