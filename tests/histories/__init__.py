"""Checks random histories of several connections against serial runs on PostgreSQL.

See docs/histories.md.
"""
