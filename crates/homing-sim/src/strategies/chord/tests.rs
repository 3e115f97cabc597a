use super::ring::between;

#[test]
fn ring_intervals_are_half_open() {
    assert!(between(5, 3, 5) && !between(3, 3, 5) && !between(6, 3, 5));
    assert!(between(1, u64::MAX, 5) && between(u64::MAX, 9, 3) && between(9, 9, 9));
}
