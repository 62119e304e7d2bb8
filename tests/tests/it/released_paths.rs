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
use meridian_replication::feed::{Applier as _, Entry as _, Progress as _};
use meridian_replication::net::grpc::{
    GrpcTransport as _, Latency as _, MeetError as _, Passport as _, Refusal as _, Verdict as _,
    serve as _,
};
use meridian_replication::net::sim::{
    LinkSettings as _, LinkView as _, Sent as _, SimulatedNetwork as _,
};
use meridian_replication::net::topology::{Topology as _, TopologyError as _, WITHIN_REGION as _};
use meridian_replication::net::{
    GrpcTransport as _, Incoming as _, LinkSettings as _, LinkView as _, MAX_MESSAGE as _,
    NetError as _, Outgoing as _, Registry as _, STREAM_WINDOW as _, Sent as _, Service as _,
    ServiceError as _, ServiceName as _, SimulatedNetwork as _, Topology as _, TopologyError as _,
    Transport as _,
};
use meridian_replication::raft::lease::{
    Bond as _, Help as _, Parting as _, Promised as _, Promises as _, Tenure as _,
};
use meridian_replication::raft::{
    ConfirmError as _, Host as _, ProposeError as _, Replica as _, ReplicaStatus as _,
    Submitted as _, Timing as _, birth as _, death as _,
};
use meridian_replication::state_machine::{Members as _, Position as _, StateMachine as _};
use meridian_replication::tablet::{
    Generation as _, Placement as _, PlacementChange as _, TabletDescriptor as _,
};
use meridian_replication::{
    Applier as _, ConfirmError as _, Entry as _, Generation as _, Host as _, Intake as _,
    Members as _, Placement as _, PlacementChange as _, Position as _, Progress as _,
    ProposeError as _, Replica as _, ReplicaStatus as _, StateMachine as _, Submitted as _,
    TabletDescriptor as _, Timing as _, birth as _, death as _, rows_in_chunks as _,
};
use meridian_server::banner::banner as _;
use meridian_server::cli::{
    Address as _, Cli as _, Command as _, DemoArgs as _, LabCommand as _, StartArgs as _,
    StatusArgs as _,
};
use meridian_server::cluster::{Cluster as _, ClusterError as _, ClusterOptions as _};
use meridian_server::config::{ConfigError as _, DataPlace as _, DemoConfig as _, NodeConfig as _};
use meridian_server::demo::{DemoError as _, run as _};
use meridian_server::lab::calibrate::{CalibrateArgs as _, CalibrateError as _, run as _};
use meridian_server::lab::check::{CheckArgs as _, CheckError as _, Promise as _, run as _};
use meridian_server::lab::compare::{CompareArgs as _, run as _};
use meridian_server::lab::sweep::{
    AlsoArgs as _, OneArgs as _, OutputArgs as _, RunArgs as _, SweepError as _, one as _,
    one_real as _, run as _,
};
use meridian_server::lab::trace::{TraceArgs as _, TraceError as _, run as _};
use meridian_server::lab::wire::WireDatabase as _;
use meridian_server::lab::workload::{
    InitArgs as _, Isolation as _, LoadingArgs as _, MeasuringArgs as _, NoChoice as _,
    RowSizes as _, RunArgs as _, ServerArgs as _, SimpleCommand as _, SmallbankChoice as _,
    TpcbSizes as _, TpccCommand as _, WorkloadCommand as _, WorkloadError as _, YcsbChoice as _,
    run as _,
};
use meridian_server::lab::{NodeTime as _, SessionClient as _};
use meridian_server::node::config::{ConfigError as _, Entry as _, StartConfig as _};
use meridian_server::node::{StartError as _, run as _};
use meridian_server::pg::{FrontEnd as _, Limits as _, NodeSource as _};
use meridian_server::placement::PlacementArgs as _;
use meridian_server::sim::{
    Clocks as _, Kind as _, Numbers as _, SimArgs as _, SimError as _, run as _,
};
use meridian_server::splits::{Limit as _, SplitArgs as _};
use meridian_server::status::{StatusError as _, run as _};
use meridian_sql::catalog::{
    CatalogSnapshot as _, CheckInfo as _, CheckOption as _, ColumnInfo as _, ForeignKey as _,
    IndexInfo as _, Interleaved as _, MAX_CHECKS as _, OnDelete as _, OwnedBy as _,
    ReferentialAction as _, SequenceInfo as _, SourceColumn as _, Statistics as _, Subject as _,
    TableInfo as _, ViewInfo as _, ViewSource as _,
};
use meridian_sql::cluster_view::{
    ClockChange as _, ClockRow as _, ClusterView as _, Effect as _, LinkChange as _, LinkRow as _,
    LockRow as _, NodeRow as _, Place as _, ReplicaRow as _, TabletRow as _,
};
use meridian_sql::error::{ErrorFields as _, SqlError as _, SqlState as _};
use meridian_sql::fragment::{Access as _, Fragment as _};
use meridian_sql::pg_catalog::{
    Backend as _, PgCatalog as _, SessionInfo as _, SessionNumbers as _, SystemView as _,
    rewrite_query as _,
};
use meridian_sql::row::{
    KeyColumn as _, RowCodec as _, RowColumn as _, RowDecoder as _, RowEncoder as _,
    RowSchema as _, key_type as _,
};
use meridian_sql::tablets::{
    FragmentRead as _, ReadError as _, SYSTEM_TABLET as _, Tablets as _, Transaction as _,
    Visit as _,
};
use meridian_sql::types::assign::{
    assign as _, assign_array as _, cast as _, cast_array as _, check as _,
};
use meridian_sql::types::binary::{decode as _, encode as _};
use meridian_sql::types::text::{
    encode as _, format as _, format_scalar as _, parse as _, parse_stored as _,
};
use meridian_sql::types::{
    BaseType as _, MAX_NUMERIC_PRECISION as _, PG_TYPE_KEY as _, PgType as _, SessionFormat as _,
    TimeZone as _, TypeFacts as _, normalize_json as _,
};
use meridian_sql::{
    Backend as _, ColumnDescription as _, CopyWriter as _, Engine as _, Notice as _, Outcome as _,
    PgType as _, Prepared as _, SERVER_VERSION as _, STACK as _, ScalarValue as _, Series as _,
    Session as _, SessionParameters as _, SqlError as _, SqlState as _, Statement as _,
    TransactionStatus as _, arrow as _,
};
use meridian_truetime::marks::{Leader as _, Passed as _};
