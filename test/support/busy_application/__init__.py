"""A busy application that is migrated while it runs. README.md explains the parts."""
