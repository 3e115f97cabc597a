// SPDX-License-Identifier: Apache-2.0
pragma solidity 0.8.39;

/// Records audit log checkpoints and reference updates permanently.
///
/// Origins are scoped to the sending account, so nobody can squat one.
/// The chain only orders and dates the data. Signatures and Merkle proofs are verified off chain.
contract HomingAnchor {
    /// The newest checkpoint of one origin of one owner, in one storage slot.
    struct Tip {
        uint64 size;
        bytes24 rootStart;
    }

    /// A reference update: SHA-256 of the old CID (zero if none) and the new one, the claimed time in
    /// Unix milliseconds, and the record's Ed25519 signature as two words.
    struct Update {
        bytes32 previous;
        bytes32 current;
        uint256 time;
        bytes32 signatureR;
        bytes32 signatureS;
    }

    /// A log had `size` entries and this Merkle root when the block was made.
    event Checkpoint(address indexed owner, bytes32 indexed origin, uint64 size, bytes32 root);

    /// The update number `index` of an origin, counted from 0.
    event Updated(
        address indexed owner,
        bytes32 indexed origin,
        uint64 indexed index,
        bytes32 previous,
        bytes32 current,
        uint64 time,
        bytes32 signatureR,
        bytes32 signatureS
    );

    /// The size is not larger than the last anchored size.
    error NotNewer(uint64 tip, uint64 size);

    mapping(address owner => mapping(bytes32 origin => Tip)) private tips;

    /// Returns the size and first 24 root bytes of the latest checkpoint, or zeros if there is none.
    function tip(address owner, bytes32 origin) external view returns (uint64 size, bytes24 rootStart) {
        Tip storage newest = tips[owner][origin];
        return (newest.size, newest.rootStart);
    }

    /// Anchors a checkpoint of the sender's log. A size that is not larger than the last one reverts.
    function anchor(bytes32 origin, uint64 size, bytes32 root) external {
        Tip storage newest = tips[msg.sender][origin];
        if (size <= newest.size) revert NotNewer(newest.size, size);
        newest.size = size;
        newest.rootStart = bytes24(root);
        emit Checkpoint(msg.sender, origin, size, root);
    }

    /// Writes updates `first`, `first + 1`, … as one event each. Their order is kept by the sender's nonce, not by storage.
    function update(bytes32 origin, uint64 first, Update[] calldata updates) external {
        for (uint64 i = 0; i < updates.length; ++i) {
            Update calldata u = updates[i];
            emit Updated(
                msg.sender, origin, first + i, u.previous, u.current, uint64(u.time), u.signatureR, u.signatureS
            );
        }
    }
}
