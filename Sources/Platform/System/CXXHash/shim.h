// xxHash: the hash of volumes that a volume server and SeaweedFS's master compare.
#pragma once
#include <xxhash.h>
