// Expat: the parser of XML, for WebDAV and S3.
#pragma once
#include <expat.h>

// Expat 2.9 deprecates this function, and Debian 12's Expat lacks its successor.
#pragma GCC diagnostic push
#pragma GCC diagnostic ignored "-Wdeprecated-declarations"
static inline long cexpat_byte_index(XML_Parser parser) { return XML_GetCurrentByteIndex(parser); }
#pragma GCC diagnostic pop
