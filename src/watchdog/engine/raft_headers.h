// raft_headers.h: C-Raft's headers, for C++.
#pragma once

// Include C-Raft's own dependencies first, so that the macro and extern "C" below do not affect them.
#include <cstddef>
#include <cstdint>
#include <cstdio>
#include <stdbool.h>
#include <uv.h>

// Disable C-Raft's static assertions: they check the sizes of unions of anonymous structs, which C++ lacks.
#define static_assert(...)
extern "C" {
#include <raft.h>
#include <raft/uv.h>
}
#undef static_assert
