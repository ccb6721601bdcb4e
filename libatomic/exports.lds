LIBATOMIC_1.0 {
  global: __atomic_compare_exchange;
  local: *;
};
