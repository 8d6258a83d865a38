// tree_decoder.h: turns a serialized parse tree into protobuf-c's structures.
//
// protobuf-c's own unpacking looks at every field of every message, and so does its freeing. A Node has hundreds of
// fields, of which one is set, so the two take nine times as long as the grammar. Pure.
#pragma once

#include <memory_resource>
#include <protobuf-c/protobuf-c.h>
#include <string_view>

namespace pgbalancer {

// Returns null if the bytes are malformed, or have a kind of field that no raw parse tree has.
// The message lasts as long as `memory`. The function recurses as deeply as the tree is nested.
ProtobufCMessage *decode_tree(const ProtobufCMessageDescriptor &type, std::string_view bytes,
                              std::pmr::monotonic_buffer_resource &memory);

} // namespace pgbalancer
