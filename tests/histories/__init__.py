"""Checks random histories of several connections against PostgreSQL.

See docs/histories.md.
"""
