use std::time::Duration;

use meridian_storage::NodeId;
use meridian_truetime::{Timestamp, TtInterval};

use super::HolderId;
use super::grants::{Granted, Grants, Reply, Step};
use super::lease::Lease;
use crate::api::CatalogVersion;

fn ms(millis: u64) -> Timestamp {
    Timestamp::MIN.plus(Duration::from_millis(millis))
}

fn clock(millis: u64) -> TtInterval {
    TtInterval { earliest: ms(millis), latest: ms(millis) }
}

fn holder(node: u64) -> HolderId {
    HolderId { node: NodeId::new(node), started: Timestamp::MIN }
}

/// A lease that lasts until 3,000 ms, on the catalog version that was committed at 10 ms.
fn leased() -> (Lease, CatalogVersion) {
    let (mut lease, version) = (Lease::default(), CatalogVersion(ms(10)));
    lease.granted(0, version, ms(3_000));
    (lease, version)
}

fn to_revoke(grants: &mut Grants, now: u64) -> Vec<Granted> {
    match grants.step(ms(now)) {
        Step::Revoke(leases) => leases,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_revoked_lease_covers_only_what_it_has_reported() {
    let (mut lease, version) = leased();
    assert_eq!([9, 500, 3_001].map(|at| lease.version_at(ms(at))), [None, Some(version), None]);
    lease.revoke(clock(400));
    assert_eq!(lease.returned(), Some(ms(500)));
    assert_eq!([500, 501].map(|at| lease.version_at(ms(at))), [Some(version), None]);
    assert!(lease.begin_commit(version, ms(450)).is_none());
}

#[test]
fn a_lease_is_returned_when_its_commits_are_decided() {
    let (mut lease, version) = leased();
    assert!(lease.begin_commit(CatalogVersion::default(), ms(100)).is_none());
    let ticket = lease.begin_commit(version, ms(100)).unwrap();
    lease.revoke(clock(200));
    assert_eq!(lease.returned(), None);
    lease.end_commit(ticket, Some(ms(700)));
    assert_eq!(lease.returned(), Some(ms(700)));
}

#[test]
fn a_commit_with_an_unknown_outcome_counts_until_the_lease_ends() {
    let (mut lease, version) = leased();
    lease.begin_commit(version, ms(100)).unwrap();
    lease.revoke(clock(200));
    lease.expire(ms(3_000));
    assert_eq!(lease.returned(), None);
    lease.expire(ms(3_001));
    assert_eq!(lease.returned(), Some(ms(3_000)));
}

#[test]
fn a_grant_that_arrives_after_its_revocation_is_ignored() {
    let (mut lease, version) = leased();
    let epoch = lease.epoch();
    lease.revoke(clock(200));
    lease.granted(epoch, version, ms(3_100));
    assert_eq!(lease.held(ms(300)), None);
    lease.granted(lease.epoch(), version, ms(3_300));
    assert_eq!(lease.held(ms(300)), Some((version, ms(3_300))));
}

#[test]
fn live_holders_renew_while_a_change_waits_for_a_silent_one() {
    let mut grants = Grants::default();
    grants.grant(holder(1), ms(0), false).unwrap();
    let dead = to_revoke(&mut grants, 100)[0];
    assert_eq!(grants.grant(holder(2), ms(100), true), None);
    grants.replied(dead, Reply::Silent);
    assert_eq!(grants.grant(holder(1), ms(700), true), None);
    assert_eq!(grants.grant(holder(2), ms(700), true), Some(ms(3_700)));
    assert_eq!(grants.step(ms(3_000)), Step::Wait(vec![dead]));
    let live = to_revoke(&mut grants, 3_001)[0];
    grants.replied(live, Reply::Returned(ms(900)));
    assert_eq!(grants.step(ms(3_002)), Step::Commit(ms(3_000)));
    // After `Step::Commit`, the catalog change may be committing, so no lease may be granted.
    // Neither a late timeout of a request to holder 2, nor a clock that steps back to before holder
    // 1's lease expired, may allow grants again.
    grants.replied(live, Reply::Silent);
    assert_eq!(grants.grant(holder(3), ms(2_000), true), None);
}

#[test]
fn a_late_reply_does_not_end_a_renewed_lease() {
    let mut grants = Grants::default();
    grants.grant(holder(1), ms(0), false).unwrap();
    let first = to_revoke(&mut grants, 0)[0];
    grants.grant(holder(1), ms(0), false).unwrap();
    grants.replied(first, Reply::Returned(ms(0)));
    assert_eq!(to_revoke(&mut grants, 1).len(), 1);
}

#[test]
fn a_new_leader_waits_for_the_leases_of_its_predecessors() {
    let mut grants = Grants::inherited(ms(1_000));
    assert_eq!(grants.step(ms(4_000)), Step::Wait(Vec::new()));
    assert_eq!(grants.step(ms(4_001)), Step::Commit(ms(4_000)));
}
