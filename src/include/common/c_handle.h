// c_handle.h: a unique_ptr for an object of a C library, freed with that library's function.
#pragma once

#include <memory>

namespace pgbalancer {

template <auto Free> struct FreeBy {
    template <class T> void operator()(T *handle) const { Free(handle); }
};
template <class T, auto Free> using CHandle = std::unique_ptr<T, FreeBy<Free>>;

} // namespace pgbalancer
