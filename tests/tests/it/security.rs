//! Secure clusters of real processes. `roles.txt` has the table of roles against statements.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use meridian_replication::net::grpc::{NodeIdentity, NodeTls};
use meridian_replication::net::{GrpcTransport, NetError, Registry, Transport};
use meridian_storage::{Identity, NodeId, SimulatedDisk};
use meridian_tests::support::{PASSWORD, Raw, SecureCluster, connect, eventually, real_time};
use meridian_truetime::{Env, SystemClock, TrueTime};
use tokio_postgres::config::ChannelBinding;
use tokio_postgres::{Client, Error};

const SSL_REQUEST: [u8; 8] = [0, 0, 0, 8, 4, 210, 22, 47];

/// The SQLSTATE of a failure, or `ok`.
fn code<T>(result: Result<T, Error>) -> String {
    result.map_or_else(
        |error| error.code().map_or_else(|| format!("{error:?}"), |own| own.code().to_owned()),
        |_| "ok".to_owned(),
    )
}

async fn run(client: &Client, sql: &str) {
    client.batch_execute(sql).await.unwrap_or_else(|error| panic!("{sql}: {error:?}"));
}

#[tokio::test]
async fn init_keeps_secrets_private_and_overwrites_nothing() {
    let cluster = SecureCluster::init("commit_wait").await;
    assert!(cluster.run(&["node", "add", "."]).status.success());
    for secret in ["ca.key", "node1.key", "node4.key", "admin.scram"] {
        assert_eq!(fs::metadata(cluster.file(secret)).unwrap().permissions().mode() & 0o777, 0o600);
    }
    let key = fs::read(cluster.file("ca.key")).unwrap();
    for (arguments, expected) in [
        (&["init", "."][..], "already exists"),
        (&["init", "new", "--nodes", "3", "--hosts", "a,b"], "2 hosts for 3 nodes"),
        (&["init", "new", "--port", "65535"], "ports above 65535"),
        (&["init", "new", "--hosts", "2.node.meridian.internal"], "reserved"),
        (&["node", "add", ".", "--id", "2"], "the id 2 is taken"),
    ] {
        let output = cluster.run(arguments);
        assert!(
            !output.status.success() && String::from_utf8_lossy(&output.stderr).contains(expected),
            "{output:?}"
        );
    }
    assert_eq!(fs::read(cluster.file("ca.key")).unwrap(), key);
    assert!(!cluster.file("new").exists());

    let generated =
        cluster.command(&["init", "new"]).env_remove("MERIDIAN_PASSWORD").output().unwrap();
    let shown = String::from_utf8(generated.stdout).unwrap();
    let password = shown.split_once("only this once: ").unwrap().1.lines().next().unwrap();
    assert_eq!(password.len(), 24);
    assert_not_stored(&cluster.file("new"), password);

    let config = fs::read_to_string(cluster.file("node1.toml")).unwrap();
    for (changed, expected) in [
        (config.replace("\"node1.", "\"node2."), "not issued for node 1"),
        (config.replace("node1.key", "node2.key"), "does not fit the certificate"),
        (config.replace("ca.crt", "new/ca.crt"), "does not verify against the CA"),
    ] {
        fs::write(cluster.file("changed.toml"), changed).unwrap();
        let output = cluster.run(&["start", "--config", "changed.toml"]);
        assert!(String::from_utf8_lossy(&output.stderr).contains(expected), "{output:?}");
    }
}

fn assert_not_stored(path: &Path, password: &str) {
    if path.is_dir() {
        fs::read_dir(path)
            .unwrap()
            .for_each(|entry| assert_not_stored(&entry.unwrap().path(), password));
    } else if let Ok(bytes) = fs::read(path) {
        assert!(!String::from_utf8_lossy(&bytes).contains(password), "{}", path.display());
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: .ci/full runs it"]
async fn a_secure_cluster_checks_clients_peers_and_privileges() {
    let cluster = SecureCluster::start("commit_wait").await;
    clients_need_tls_and_a_password(&cluster).await;
    peers_need_their_own_certificate(&cluster).await;
    privileges_hold_on_every_path(&cluster).await;
    let address = format!("127.0.0.1:{}", cluster.sql_port(2));
    let status = cluster.run(&["status", "--connect", &address]);
    assert!(String::from_utf8_lossy(&status.stdout).contains("public.accounts"), "{status:?}");
    for password in [PASSWORD, "first secret", "second secret"] {
        assert_not_stored(&cluster.file("."), password);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: .ci/full runs it"]
async fn privileges_hold_under_calvin() {
    privileges_hold_on_every_path(&SecureCluster::start("calvin").await).await;
}

async fn clients_need_tls_and_a_password(cluster: &SecureCluster) {
    let port = cluster.sql_port(1);
    assert_eq!(code(connect(port).await), "28000");
    let mut injected = Raw::connect(port).await;
    injected.send(&[SSL_REQUEST.to_vec(), Raw::startup(&[("user", "admin")])].concat()).await;
    assert_eq!(injected.last_word().await.as_deref(), Some("08P01"));

    let admin = cluster.connect(1, "admin", PASSWORD).await.unwrap();
    run(&admin, "CREATE USER ann PASSWORD 'first secret'; CREATE USER without_one; CREATE ROLE team PASSWORD 'x';
                 CREATE USER expired PASSWORD 'x' VALID UNTIL '2001-01-01'").await;
    for user in ["admin", "nobody", "meridian", "postgres", "without_one", "expired"] {
        let error = cluster.connect(2, user, "x").await.unwrap_err();
        let error = error.as_db_error().unwrap();
        let expected = format!("password authentication failed for user \"{user}\"");
        assert_eq!((error.code().code(), error.message()), ("28P01", expected.as_str()));
    }
    assert_eq!(code(cluster.connect(2, "team", "x").await), "28000");
    let ann = cluster.connect(3, "ann", "first secret").await.unwrap();
    run(&ann, "ALTER USER ann PASSWORD 'second secret'").await;
    assert_eq!(code(cluster.connect(2, "ann", "first secret").await), "28P01");
    assert_eq!(code(cluster.connect(2, "ann", "second secret").await), "ok");
    assert_eq!(code(ann.batch_execute("SET ROLE admin").await), "42501");
    assert_eq!(code(ann.batch_execute("SELECT set_config('role', 'admin', false)").await), "42501");

    let mut config = cluster.config(2, "ann", "second secret");
    config.channel_binding(ChannelBinding::Require);
    assert_eq!(code(cluster.connect_with(&config).await), "ok");
    assert_eq!(code(cluster.connect_with(config.options("-c role=admin")).await), "42501");

    // A session of a dropped role has no privileges, not even those of a new role with its name.
    run(&admin, "DROP ROLE ann; CREATE ROLE ann SUPERUSER; REVOKE CONNECT ON DATABASE meridian FROM PUBLIC; ALTER ROLE team LOGIN",
    )
    .await;
    assert_eq!(code(ann.batch_execute("SELECT * FROM pg_authid").await), "42501");
    assert_eq!(code(ann.batch_execute("CREATE TEMP TABLE mine (k int)").await), "42704");
    assert_eq!(code(ann.batch_execute("ALTER ROLE ann PASSWORD 'x'").await), "42704");
    assert_eq!(code(cluster.connect(2, "team", "x").await), "42501");
    run(&admin, "GRANT CONNECT ON DATABASE meridian TO PUBLIC").await;
}

/// Calls node 1 as the node `claimed`, with the certificate of node 4 from the folder `issuer`, if any.
async fn call_as(
    cluster: &SecureCluster,
    claimed: u64,
    issuer: Option<&str>,
) -> Result<Bytes, NetError> {
    let env: Env = real_time();
    let config: toml::Table =
        fs::read_to_string(cluster.file("node1.toml")).unwrap().parse().unwrap();
    let identity = Identity::open(
        &env,
        &SimulatedDisk::new(),
        config["cluster"].as_str().unwrap(),
        NodeId::new(claimed),
    );
    let tls = issuer.map(|folder| {
        let read = |name: &str| fs::read(cluster.file(folder).join(name)).unwrap();
        // It trusts both authorities, so that it is the server that refuses.
        let authorities = [read("ca.crt"), fs::read(cluster.file("ca.crt")).unwrap()].concat();
        let now = SystemClock::new(Duration::ZERO).now().latest.to_utc().timestamp().unsigned_abs();
        NodeTls::new(
            NodeId::new(4),
            &authorities,
            &read("node4.crt"),
            &read("node4.key"),
            Duration::from_secs(now),
        )
        .unwrap()
    });
    let identity =
        Arc::new(NodeIdentity::new(Arc::new(identity.unwrap()), Vec::new()).with_tls(tls));
    let addresses = BTreeMap::from([(NodeId::new(1), cluster.peer_address(1))]);
    let transport =
        GrpcTransport::with_passport(identity, addresses, BTreeMap::new(), env, Registry::new());
    transport.call(NodeId::new(1), "clock", Bytes::new(), Duration::from_secs(30)).await
}

async fn peers_need_their_own_certificate(cluster: &SecureCluster) {
    assert!(cluster.run(&["node", "add", "."]).status.success());
    assert!(cluster.run(&["init", "foreign", "--nodes", "4"]).status.success());
    assert!(call_as(cluster, 4, None).await.is_err());
    assert!(call_as(cluster, 4, Some("foreign")).await.is_err());
    let borrowed = call_as(cluster, 5, Some(".")).await.unwrap_err();
    assert!(borrowed.to_string().contains("not issued for node 5"), "{borrowed}");
    // None of them was recorded as node 4.
    call_as(cluster, 4, Some(".")).await.unwrap();
}

/// The table is led by node 1, where its privileges change. Their user is at node 2.
async fn privileges_hold_on_every_path(cluster: &SecureCluster) {
    let admin = cluster.connect(1, "admin", PASSWORD).await.unwrap();
    run(&admin, "CREATE TABLE accounts (id int PRIMARY KEY, balance int); INSERT INTO accounts VALUES (1, 0);
        CREATE TABLE audit (id int PRIMARY KEY);
        CREATE USER bob PASSWORD 'b'; GRANT ALL ON accounts TO bob;
        CREATE PROCEDURE deposit() LANGUAGE plpgsql AS $$ DECLARE now int; BEGIN
            UPDATE accounts SET balance = balance + 1 WHERE id = 1 RETURNING balance INTO now;
            IF now % 4 = 0 THEN INSERT INTO audit VALUES (now); END IF;
        END $$").await;
    let (bob, other) = (
        cluster.connect(2, "bob", "b").await.unwrap(),
        cluster.connect(3, "bob", "b").await.unwrap(),
    );

    // Under Calvin, a call that has lost a race is re-executed, and only then takes the forbidden branch.
    let call = async |client: &Client| loop {
        let outcome = code(client.batch_execute("CALL deposit()").await);
        if outcome != "ok" && outcome != "40001" {
            return outcome;
        }
    };
    for _ in 0..5 {
        assert_eq!(
            tokio::join!(call(&bob), call(&other)),
            ("42501".to_owned(), "42501".to_owned())
        );
        run(&admin, "UPDATE accounts SET balance = 0").await;
    }
    assert_eq!(
        admin.query_one("SELECT count(*) FROM audit", &[]).await.unwrap().get::<_, i64>(0),
        0
    );

    let then: String = admin.query_one("SELECT now()::text", &[]).await.unwrap().get(0);
    let past = format!("SELECT * FROM accounts AS OF SYSTEM TIME '{then}'");
    let texts = [
        "SELECT balance FROM accounts WHERE id = 1",
        "SELECT sum(balance) FROM accounts",
        "UPDATE accounts SET balance = 0 WHERE id = 1",
        "DELETE FROM accounts WHERE id = 2",
        "INSERT INTO accounts VALUES (2, 0) ON CONFLICT DO NOTHING",
        "CALL deposit()",
        &past,
    ];
    let mut prepared = Vec::new();
    for text in texts {
        prepared.push(eventually(text, async || bob.prepare(text).await).await);
        for client in [&admin, &bob, &bob] {
            run(&admin, "UPDATE accounts SET balance = 0").await;
            assert_eq!(code(client.execute(text, &[]).await), "ok", "{text}");
        }
    }
    run(&other, "BEGIN READ ONLY; SELECT * FROM accounts").await;
    run(&admin, "REVOKE ALL ON accounts FROM bob").await;
    assert_eq!(code(other.batch_execute("SELECT * FROM accounts").await), "42501");
    for (text, statement) in texts.iter().zip(&prepared) {
        assert_eq!(code(bob.execute(statement, &[]).await), "42501", "{text}");
        assert_eq!(code(bob.batch_execute(text).await), "42501", "{text}");
    }
    assert_eq!(code(bob.copy_out("COPY accounts TO STDOUT").await), "42501");
    assert_eq!(code(bob.copy_in::<_, Bytes>("COPY accounts FROM STDIN").await), "42501");

    // A privilege that is granted on another node holds at once.
    let bob = cluster.connect(2, "bob", "b").await.unwrap();
    run(&admin, "GRANT UPDATE ON accounts TO bob").await;
    assert_eq!(code(bob.batch_execute("UPDATE accounts SET balance = 1").await), "ok");
    assert_eq!(
        code(bob.batch_execute("UPDATE accounts SET balance = 1 WHERE id = 1").await),
        "42501"
    );
    let violation = bob.batch_execute("UPDATE accounts SET id = NULL").await.unwrap_err();
    assert_eq!(
        violation.as_db_error().map(|own| (own.code().code(), own.detail())),
        Some(("23502", None))
    );

    // A privilege on a view does not extend to its earlier definition.
    run(&admin, "CREATE VIEW shown AS SELECT balance FROM accounts").await;
    let then: String = admin.query_one("SELECT now()::text", &[]).await.unwrap().get(0);
    // Until a read has waited for it, Calvin's open epoch can still commit below that time.
    let past = format!("SELECT * FROM shown AS OF SYSTEM TIME '{then}'");
    run(&admin, &past).await;
    run(&admin, "CREATE OR REPLACE VIEW shown AS SELECT 0 * balance AS balance FROM accounts; GRANT SELECT ON shown TO bob").await;
    assert_eq!(code(bob.batch_execute("SELECT * FROM shown").await), "ok");
    assert_eq!(code(bob.batch_execute(&past).await), "42501");
}
