-- access_acl, default_acl: the values of the extended attributes system.posix_acl_access and system.posix_acl_default, or NULL.
-- has_capabilities: 1 if extended_attributes has security.capability, which each write has to remove.
ALTER TABLE inodes ADD COLUMN access_acl BLOB;
ALTER TABLE inodes ADD COLUMN default_acl BLOB;
ALTER TABLE inodes ADD COLUMN has_capabilities INTEGER NOT NULL DEFAULT 0;

UPDATE inodes SET has_capabilities = 1
WHERE inode IN (SELECT inode FROM extended_attributes WHERE name = x'73656375726974792e6361706162696c697479');
