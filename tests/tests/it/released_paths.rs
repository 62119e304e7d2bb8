//! The public items of release 5ec8c17, in the crates whose modules have moved since. This file
//! compiles only while each is still found under its old path.
#![expect(unused_imports, reason = "the imports are the test")]

use meridian_lab::bank::{Bank as _, LOOKS_BACK as _, Step as _, Transfer as _};
use meridian_lab::bench::{
    Benchmark as _, Done as _, Ended as _, Job as _, Latencies as _, Measured as _, Phases as _,
    Record as _, Seat as _, Second as _, Tally as _, Task as _, Terminal as _, Terminals as _,
    Window as _, drive as _,
};
use meridian_lab::check::{
    Ambiguous as _, Anomaly as _, Cycle as _, Kind as _, Lease as _, Level as _, Ties as _,
    leases as _, list_append as _, registers as _,
};
use meridian_lab::commit::{ASK as _, last_commit as _};
use meridian_lab::counters::{Counters as _, Step as _};
use meridian_lab::experiment::{
    Clocks as _, Experiment as _, ExperimentError as _, Fault as _, FaultKind as _, Load as _,
    MICRO as _, Operation as _, Protocol as _, Service as _, Settings as _, Span as _,
    WORKLOADS as _,
};
use meridian_lab::families::{Families as _, Family as _, Step as _};
use meridian_lab::history::{Operation as _, Status as _, edn as _, read as _, write as _};
use meridian_lab::index::{Index as _, Step as _};
use meridian_lab::inserts::{Inserts as _, Step as _, Surprises as _};
use meridian_lab::list_append::{
    Element as _, Key as _, LISTS as _, ListAppend as _, Step as _, edn as _,
};
use meridian_lab::loads::Crowd as _;
use meridian_lab::loads::micro::Micro as _;
use meridian_lab::loads::rows::{Rows as _, TABLET as _};
use meridian_lab::loads::smallbank::SmallBank as _;
use meridian_lab::loads::tpcb::{ACCOUNTS as _, Tpcb as _};
use meridian_lab::loads::tpcc::{
    CONDITIONS as _, Condition as _, KINDS as _, LIMITS as _, MOST_PER_WAREHOUSE as _, Queue as _,
    Sizes as _, TERMINALS as _, Tpcc as _,
};
use meridian_lab::loads::ycsb::{Distribution as _, Mix as _, THETA as _, Ycsb as _};
use meridian_lab::mixed::{Mixed as _, Record as _};
use meridian_lab::outcome::{Outcome as _, Results as _, Run as _};
use meridian_lab::record::{
    Failure as _, Pace as _, Recorder as _, Workload as _, block as _, commit as _, run as _,
};
use meridian_lab::registers::{
    INITIAL as _, Key as _, Registers as _, Step as _, Value as _, edn as _,
};
use meridian_lab::report::{
    Arrow as _, COLUMNS as _, Lane as _, Plot as _, Row as _, Step as _, Timeline as _, csv as _,
    page as _, plots as _, records as _, rows as _,
};
use meridian_lab::sets::{Predicate as _, Sets as _, Step as _};
use meridian_lab::snapshots::{Snapshots as _, Step as _};
use meridian_lab::tables::{Step as _, Tables as _};
use meridian_lab::timestamps::{Step as _, Timestamps as _};
use meridian_lab::trial::{Trial as _, Verdict as _, save as _, trial as _};
use meridian_lab::workloads::{all as _, named as _};
use meridian_lab::write_skew::{Step as _, WriteSkew as _};
use meridian_lab::{
    Client as _, ClientError as _, Database as _, Environment as _, Outcome as _, Reply as _,
};
use meridian_txn::locks::{
    Age as _, Effect as _, Hold as _, Lock as _, LockTable as _, Mode as _, Patience as _,
    RequestId as _, Stamp as _, TxnId as _,
};
use meridian_txn::oracle::Oracle as _;
use meridian_txn::rest::{replicas as _, settle as _};
use meridian_txn::{
    CalvinOptions as _, Changes as _, CommitProtocol as _, CommitReport as _, Computed as _,
    DEFAULT_RETENTION as _, DirectoryRow as _, EPOCH as _, FIRST_USER_TABLE as _, Generation as _,
    LONGEST_READ as _, Locking as _, Member as _, Mutation as _, Node as _, NodeOptions as _,
    PIECE as _, Phases as _, Placement as _, PlacementChange as _, Procedures as _, ReadAt as _,
    ReadRanges as _, ReadSet as _, Readers as _, Reading as _, Row as _, SOON as _,
    SYSTEM_TABLET as _, Savepoint as _, ScanRequest as _, ScanResult as _, SplitOptions as _,
    TabletDescriptor as _, TabletLock as _, TabletRead as _, TabletStatus as _, Transaction as _,
    TxnError as _, TxnLock as _, Visits as _, Wait as _, WholeTxn as _, WriteBuffer as _,
    WriteRequest as _, changes_within as _, default_placement as _, directory_key as _,
    directory_put as _, first_tablet as _, new_table as _, row_of as _, table_range as _,
};

#[test]
fn an_old_path_names_the_same_type_as_the_new_one() {
    use std::any::TypeId;
    assert_eq!(TypeId::of::<meridian_txn::locks::Mode>(), TypeId::of::<meridian_txn::Mode>());
    assert_eq!(
        TypeId::of::<meridian_lab::list_append::Step>(),
        TypeId::of::<meridian_lab::histories::lists::Step>()
    );
}
