//! The role with which the servers replicate and query each other, and its rights.

use postgres_protocol::password::scram_sha_256;
use tasuki_core::postgresql::hba::ROLE;

use super::Postgres;
use crate::{Result, connection::first};

/// What `pg_rewind` and the peers' queries call. PostgreSQL gives the last three to PUBLIC, as it does CONNECT, but a
/// hardened server has revoked that.
const FUNCTIONS: [&str; 7] = [
    "pg_ls_dir(text, boolean, boolean)",
    "pg_stat_file(text, boolean)",
    "pg_read_binary_file(text)",
    "pg_read_binary_file(text, bigint, bigint, boolean)",
    "pg_control_checkpoint()",
    "pg_control_init()",
    "pg_control_system()",
];

/// No standby can confirm a commit before the role has its rights.
const LOCAL_COMMIT: &str = "SET LOCAL synchronous_commit = local";

impl Postgres<'_> {
    pub fn create_role(&mut self, password: &str) -> Result<()> {
        if !first(&self.query(&format!("SELECT 1 FROM pg_roles WHERE rolname = '{ROLE}'"))?).is_empty() {
            return Ok(());
        }
        let verifier = scram_sha_256(password.as_bytes());
        self.query(&format!(
            "{LOCAL_COMMIT}; SET LOCAL log_min_error_statement = panic; \
             CREATE ROLE {ROLE} LOGIN REPLICATION PASSWORD '{verifier}'"
        ))
        .map(drop)
    }

    /// Grants what the role does not hold in its own name, so that a later REVOKE from PUBLIC does not affect it. Does not
    /// wait for an operator's open transaction, because the primary's round must go on.
    pub fn grant_rights(&mut self) -> Result<()> {
        let lacks = |acl: &str, right: &str| {
            format!(
                "NOT EXISTS (SELECT FROM aclexplode({acl}) WHERE grantee = '{ROLE}'::regrole AND privilege_type = '{right}')"
            )
        };
        let missing = self.query(&format!(
            "SELECT 'CONNECT ON DATABASE postgres' FROM pg_database WHERE datname = 'postgres' AND {} UNION ALL \
             SELECT 'EXECUTE ON FUNCTION ' || oid::regprocedure FROM pg_proc WHERE oid = ANY (ARRAY['{}']::regprocedure[]) AND {}",
            lacks("datacl", "CONNECT"),
            FUNCTIONS.join("', '"),
            lacks("proacl", "EXECUTE"),
        ))?;
        let grants: Vec<String> =
            missing.concat().iter().map(|right| format!("GRANT {right} TO {ROLE}")).collect();
        if !grants.is_empty() {
            self.query(&format!("{LOCAL_COMMIT}; SET LOCAL lock_timeout = '100ms'; {}", grants.join("; ")))?;
        }
        Ok(())
    }
}
