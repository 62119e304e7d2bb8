"""Checks READ COMMITTED and REPEATABLE READ against the same interleaving on PostgreSQL."""
