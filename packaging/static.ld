/* The static binary is stripped and aborts on panic, so nothing reads its unwind tables. */
SECTIONS { /DISCARD/ : { *(.eh_frame .eh_frame_hdr) } } INSERT AFTER .text;
