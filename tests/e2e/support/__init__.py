"""Fixtures and clients for all end-to-end tests. pytest.ini loads this package as a plugin."""

pytest_plugins = ["support.fixtures", "support.shards", "support.skips"]
