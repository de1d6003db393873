// Expat: the parser of XML with namespaces, for WebDAV.
#pragma once
#include <expat.h>
