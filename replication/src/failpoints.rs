//! The [failpoints](meridian_truetime::failpoints) of replication.

meridian_truetime::points! {
    APPLIES: "a replica is about to apply entries",
    INSTALLED: "a replica has taken an image in place of a log",
    HANDED_OVER: "a replica leads that leadership was handed to",
    ADDED: "a replica was added to a group",
    REPLACED: "the voters of a group were replaced",
    REMOVED: "replicas were removed from a group",
}
