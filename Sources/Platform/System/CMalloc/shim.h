// The extensions of glibc's allocator, which Swift's module Glibc lacks.
#pragma once
#include <malloc.h>
