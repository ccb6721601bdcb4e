// The one function that Node.js 26 imports from libatomic.so.1, for hosts that lack that library. Its contract is in
// https://llvm.org/docs/Atomics.html#libcalls-atomic. `npm run generate` builds it.
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

// The caller's inline code can access the same value, so a value that the processor can exchange must not take the lock.
#define EXCHANGE_NATIVELY(type)                                                                                        \
  if (size == sizeof(type) && (uintptr_t)value % sizeof(type) == 0)                                                    \
  return __atomic_compare_exchange((type *)value, (type *)expected, (type *)desired, false, __ATOMIC_SEQ_CST,          \
                                   __ATOMIC_SEQ_CST)

static bool lock;

// The compiler reserves the function's name. The strongest memory order satisfies both orders that a caller can ask for.
bool compare_exchange(size_t size, char *value, char *expected, char *desired, int success_order, int failure_order)
    __asm__("__atomic_compare_exchange");

bool compare_exchange(size_t size, char *value, char *expected, char *desired, int success_order, int failure_order) {
  EXCHANGE_NATIVELY(uint64_t);
  EXCHANGE_NATIVELY(uint32_t);
  EXCHANGE_NATIVELY(uint16_t);
  EXCHANGE_NATIVELY(uint8_t);

  while (__atomic_test_and_set(&lock, __ATOMIC_SEQ_CST)) {}
  bool is_equal = true;
  for (size_t i = 0; i < size; i++) is_equal &= value[i] == expected[i];
  for (size_t i = 0; i < size; i++) {
    if (is_equal) value[i] = desired[i];
    else expected[i] = value[i];
  }
  __atomic_clear(&lock, __ATOMIC_SEQ_CST);
  return is_equal;
}
