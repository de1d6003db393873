// Expat: the parser of XML, for WebDAV and S3.
#pragma once
#include <expat.h>
