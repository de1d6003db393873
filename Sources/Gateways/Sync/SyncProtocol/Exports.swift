// Messages contain types of the domain, such as `SpaceCursor`: `import SyncProtocol` brings both.

@_exported public import Sync
